"""Converts stored data of earlier formats in memory. Nothing here writes, so it also works on a full disk.

Every layer may import these modules. `haop status` loads them, so they must stay light.

    configuration    a parsed `haop.toml`, wherever it comes from
    documents        the JSON of a record
    layouts          what earlier releases have kept in another place, or have not recorded
    override         the Compose override of an adopted service, which a checkout can bring back at any time

Names of files and keys are spelled out: they are facts about those releases, whatever today's declarations say.
"""
