"""The demo's pages in a real browser, on a computer's screen and on a phone's, and while a primary is killed."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from selenium import webdriver
from selenium.webdriver.common.by import By

from haop.core.cluster import Cluster
from haop.core.project import guard_hold
from haop.system.waiting import wait_until
from tests import support
from tests.browser import SIZES, chromium
from tests.django.serving import REPOSITORY, Served, served, urls

DEMO = REPOSITORY / "compose" / "web"
PAGES = {"items": "/", "low": "/?low=1", "nothing": "/?q=unobtainium", "item": "/items/1/", "edit": "/items/1/edit/",
         "new": "/items/new/", "report": "/report/", "live": "/live/", "health": "/health/"}  # fmt: skip


@pytest.fixture(scope="module")
def demo(guarded: Cluster) -> Iterator[Served]:
    """The application of compose/web, with its inventory."""
    environment = {**os.environ, **urls(guarded), "PYTHONPATH": str(REPOSITORY)}
    for command in (("migrate", "--verbosity", "0"), ("seed",), ("seed",)):
        argv = (sys.executable, "manage.py", *command)
        done = subprocess.run(argv, cwd=DEMO, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
    assert "nothing was changed" in done.stdout
    with served(guarded, application="laboratory", folder=DEMO, threads=8) as site:
        yield site


@pytest.fixture(scope="module")
def screenshots() -> Iterator[Path]:
    """Kept where HAOP_SCREENSHOTS names a folder."""
    if kept := os.environ.get("HAOP_SCREENSHOTS"):
        Path(kept).mkdir(parents=True, exist_ok=True)
        yield Path(kept)
        return
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


@pytest.fixture
def browser(request: pytest.FixtureRequest) -> Iterator[webdriver.Chrome]:
    """A phone's, on which a page fits least easily, unless the test names a size."""
    with chromium(getattr(request, "param", "phone")) as opened:
        yield opened


def take_screenshot(browser: Any, where: Path, name: str) -> None:
    file = where / f"{name}-{browser.name_of_size}.png"
    assert browser.save_screenshot(str(file))
    assert file.stat().st_size > 3000, "there is something on it"


def fits(browser: Any) -> bool:
    """Whether the page fits the width of its screen, and no card overflows."""
    return bool(
        browser.execute_script("""
        return [document.documentElement, ...document.querySelectorAll(".card")].every(
            (element) => element.scrollWidth <= element.clientWidth)""")
    )


def await_shown(browser: Any) -> None:
    """Wait until a page has loaded its data."""
    wait_until(
        lambda: "loading" not in browser.page_source and "waiting<" not in browser.page_source,
        deadline=20,
        waiting_for="the page to show something",
    )


def await_text(browser: Any, text: str) -> None:
    """A click may return before the page that it leads to is there."""
    wait_until(lambda: text in browser.page_source, deadline=20, waiting_for=f"the page to say: {text}")


@pytest.mark.parametrize("browser", SIZES, indirect=True)
def test_every_page_fits_its_screen_and_makes_no_error(
    shop: Cluster, demo: Served, browser: Any, screenshots: Path
) -> None:
    for name, path in PAGES.items():
        browser.get(demo.url + path)
        if name in {"live", "health"}:
            await_shown(browser)
        take_screenshot(browser, screenshots, name)
        assert fits(browser), name
        assert browser.find_element(By.TAG_NAME, "h1").text
    assert [line for line in browser.get_log("browser") if line["level"] == "SEVERE"] == []


def test_form_saves_and_confirms(shop: Cluster, demo: Served, browser: Any, screenshots: Path) -> None:
    browser.get(f"{demo.url}/items/new/")
    for field, value in (("name", f"Zinc {browser.name_of_size}"), ("location", "Shelf Z1"), ("quantity", "3")):
        element = browser.find_element(By.NAME, field)
        element.clear()
        element.send_keys(value)
    browser.find_element(By.CSS_SELECTOR, "main button.primary").click()
    await_text(browser, "was saved")
    browser.find_element(By.XPATH, "//button[text()='Take one']").click()
    await_text(browser, "2 pieces left")
    assert "taken" in browser.page_source
    for left in (1, 0):
        browser.find_element(By.XPATH, "//button[text()='Take one']").click()
        await_text(browser, f"{left} pieces left")
    button = browser.find_element(By.XPATH, "//button[text()='Take one']")
    assert not button.is_enabled()
    browser.execute_script("arguments[0].disabled = false; arguments[0].click()", button)  # as from an older page
    await_text(browser, "is out of stock")
    take_screenshot(browser, screenshots, "taken")
    assert fits(browser)


def test_large_figures_fit_the_live_page(demo: Served, browser: Any) -> None:
    browser.get(f"{demo.url}/live/")
    browser.execute_script("""
        for (const figures of document.querySelectorAll("[data-figures]")) {
          const long = figures.cloneNode();  // the page keeps updating the original element
          long.textContent = "12345 ms · 1234 of 12345 failed · longest outage 1234.5 s";
          figures.replaceWith(long);
        }""")
    assert fits(browser)


def test_the_live_page_shows_a_failover(shop: Cluster, demo: Served, browser: Any, screenshots: Path) -> None:
    old, new = support.primary_of(shop), support.standby_of(shop)
    browser.get(f"{demo.url}/live/")

    def writes() -> str:
        return str(browser.execute_script("return document.body.dataset.write || ''"))

    def cells(lane: str) -> int:
        shown = f"[data-lane={lane}] .strip i[data-node]"
        return int(browser.execute_script("return document.querySelectorAll(arguments[0]).length", shown))

    wait_until(lambda: writes() == old and cells("write") > 8, deadline=30, waiting_for=f"{old} to write")
    take_screenshot(browser, screenshots, "live-before")
    with guard_hold.hold(shop.project, "pause"):  # else the failover may be over before the page's next write
        shop.runtime.pause(old)
        wait_until(
            lambda: browser.find_elements(By.CSS_SELECTOR, "[data-lane=write] .strip i.gone"),
            deadline=30,
            waiting_for="the page to show that nothing can be written",
        )
        take_screenshot(browser, screenshots, "live-during")
        assert fits(browser)
    wait_until(lambda: writes() == new, deadline=60, waiting_for=f"{new} to write")
    wait_until(lambda: cells("write") > 12, deadline=30, waiting_for="the page to show it")
    take_screenshot(browser, screenshots, "live-after")
    assert not browser.find_elements(By.CSS_SELECTOR, "[data-lane=read] .strip i.gone"), "no read failed"
    browser.get(demo.url)
    assert browser.find_element(By.TAG_NAME, "h1").text == "Items"
