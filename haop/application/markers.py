"""The comments between which haop's lines stand in a Compose file."""

import re

BEGIN, END = "# >>> haop adopt", "# <<< haop adopt"
LINES = re.compile(rf"(?ms)^{BEGIN}\r?$.*?^{END}\r?$\n?".encode())
