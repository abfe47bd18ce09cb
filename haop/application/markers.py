"""The comments that enclose the override in a Compose file."""

import re

BEGIN, END = "# >>> haop adopt", "# <<< haop adopt"
BYTE_ORDER_MARK = "\ufeff"  # editors on Windows begin a file with it
# A formatter may indent a comment like the key next to it.
OVERRIDE_BLOCK = re.compile(rf"(?ms)^(?:{BYTE_ORDER_MARK})? *{BEGIN}[ \t]*\r?$.*?^ *{END}[ \t]*\r?$\n?".encode())
