"""What only the second machine's code stores; `haop.state.core.pairing` has the records that the core decides on."""

from dataclasses import dataclass

from haop.state.record import Deleted, Record


@dataclass(frozen=True, slots=True)
class Consent:
    """The operator's consent to start the application's services, which outlasts an interrupted promotion."""

    term: int  # of that promotion
    services: tuple[str, ...]


CONSENT_TO_START = Record(
    "application-to-start.json",
    Consent,
    about="The application's services that a promotion has yet to start.",
    deleted=Deleted.WITH_DATA,
    repair="delete it, then: haop promote",
    reserved=True,
    indented=True,
)
