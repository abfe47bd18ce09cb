"""The follower's copy of an adopted application's files, which rsync fetches through the link.

`survey.py` and `plan.py` choose what is copied, and `places.py` records it. `supervision.py` runs `sender.py` on the
source, and `containers.py` runs `receiver.py` on the follower; `update.py` is one round. `stopping.py` and
`starting.py` move the application in a promotion, and `readiness.py` is the drill's check. `reporting.py` tells
the follower which images the source runs, and `service_images.py` compares and renews them.
"""
