"""Starts the service `link`. Its script has this module's name in every release.

The script comes from `stack/`, which a checkout or an interrupted `haop up` can leave at another release than the code.
"""

from haop.steps.follow.link import main

if __name__ == "__main__":
    main()
