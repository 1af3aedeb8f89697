"""A real browser for tests: Debian's Chromium, driven by Selenium."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from deadline import DEADLINE_S
from requirements import require
from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

#: Chromium flags. They prevent requests to hosts other than this machine.
FLAGS = (
    "--headless=new --no-sandbox --disable-gpu --disable-quic --no-first-run "
    "--disable-background-networking --disable-component-update --disable-sync "
    "--disable-dev-shm-usage --force-device-scale-factor=1"
)

T = TypeVar("T")


class Browser:
    """A wrapper for user interactions in the browser. Every wait has a deadline."""

    def __init__(self, driver: webdriver.Chrome) -> None:
        self.driver = driver

    def open(self, url: str) -> None:
        self.driver.get("about:blank")  # forces a reload if only the URL fragment differs
        self.driver.get(url)

    def resize(self, width: int, height: int = 900) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def all(self, selector: str) -> list[WebElement]:
        return self.driver.find_elements(By.CSS_SELECTOR, selector)

    def wait(self, condition: Callable[[], T], description: str) -> T:
        """Wait until `condition` returns a truthy value, and return that value."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                if value := condition():
                    return value
            except StaleElementReferenceException:
                pass  # the page was re-rendered between two WebDriver calls
            assert time.monotonic() < deadline, (
                f"timed out waiting for {description} in:\n{self.text()}"
            )
            time.sleep(0.05)

    def find(self, selector: str, text: str = "") -> WebElement:
        """Wait for the first visible element that matches `selector` and contains `text`."""

        def visible_element() -> WebElement | None:
            fitting = (element for element in self.all(selector) if text in element.text)
            return next((element for element in fitting if element.is_displayed()), None)

        return self.wait(visible_element, f"{selector} {text!r}")  # type: ignore[return-value]

    def click(self, selector: str, text: str = "") -> None:
        def clicked() -> bool:
            self.find(selector, text).click()
            return True

        self.wait(clicked, f"{selector} {text!r} to click")

    def type(self, selector: str, text: str) -> None:
        self.find(selector).send_keys(text)

    def text(self) -> str:
        return self.driver.find_element(By.TAG_NAME, "body").text

    def see(self, text: str) -> None:
        self.wait(lambda: text in self.text(), f"text {text!r}")

    def run(self, script: str) -> object:
        return self.driver.execute_script(script)

    def complaints(self) -> list[str]:
        """Return the console messages since the last call, such as errors and CSP violations."""
        return [entry["message"] for entry in self.driver.get_log("browser")]


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start a browser with a temporary profile. Skip the test if Chromium is missing."""
    require("chromium", "chromedriver")
    with tempfile.TemporaryDirectory(prefix="flowyarn-browser-") as profile:
        options = webdriver.ChromeOptions()
        options.binary_location = str(shutil.which("chromium"))
        for flag in [*FLAGS.split(), f"--user-data-dir={profile}", "--window-size=1280,900"]:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        driver = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
        try:
            driver.set_page_load_timeout(60)
            yield Browser(driver)
        finally:
            driver.quit()
