"""Headless Chromium for tests."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from selenium import webdriver

from tests.conftest import REQUIRED

SIZES = {"computer": (1280, 800), "phone": (360, 740)}


@contextmanager
def chromium(size: str) -> Iterator[webdriver.Chrome]:
    """Chromium with a fresh profile, in one of `SIZES`."""
    program, driver = shutil.which("chromium"), shutil.which("chromedriver")
    if not (program and driver):
        (pytest.fail if "chromium" in REQUIRED else pytest.skip)("Chromium and its driver are not on this machine")
    options = webdriver.ChromeOptions()
    options.binary_location = program
    width, height = SIZES[size]
    for flag in (
        "headless=new",
        "no-sandbox",
        "disable-gpu",
        "disable-quic",
        "no-first-run",
        "hide-scrollbars",
        "disable-background-networking",
        "disable-component-update",
        "disable-sync",
    ):
        options.add_argument(f"--{flag}")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
    chrome = webdriver.Chrome(options=options, service=webdriver.ChromeService(driver))
    try:
        # A window cannot be as narrow as a phone, so the screen size is emulated.
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": size == "phone"}
        chrome.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        vars(chrome)["name_of_size"] = size
        yield chrome
    finally:
        chrome.quit()
