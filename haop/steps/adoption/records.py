"""What only the adoption stores; `haop.application.adoption_record` has the record of its progress."""

from haop.core.state.record import Record

AGREED_PASSWORDS = Record(
    "secrets/agreed_passwords.json",
    dict[str, str],
    about="The last passwords that both `.env` and an adopted database had.",
    secret=True,
)
RESTORED_VERIFIERS = Record(
    "secrets/restored_verifiers.json",
    dict[str, str],
    about="The verifiers of restored passwords that no variable had, until the application's files arrive.",
    secret=True,
)
