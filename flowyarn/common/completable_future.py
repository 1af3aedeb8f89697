"""The future returned by the asynchronous methods of a job client."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Generic, TypeVar, cast

__all__ = ["CompletableFuture"]

T = TypeVar("T")


class CancelledFutureError(Exception):
    """Raised when the result of a canceled future is requested."""


class CompletableFuture(Generic[T]):
    """The result of an asynchronous operation, which one thread sets and others wait for.

    Only the first completion or cancellation takes effect.
    """

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self._done = False
        self._cancelled = False
        self._result: T | None = None
        self._exception: BaseException | None = None
        self._callbacks: list[Callable[[CompletableFuture[T]], None]] = []

    @staticmethod
    def completed(value: T) -> CompletableFuture[T]:
        """Return a future that is already completed.

        Args:
            value: The result of the future.
        """
        future: CompletableFuture[T] = CompletableFuture()
        future.complete(value)
        return future

    def complete(self, value: T) -> bool:
        """Complete the future with a result.

        Args:
            value: The result.

        Returns:
            True if this call completed the future, or False if it was already done.
        """
        return self._finish(value, None, False)

    def complete_exceptionally(self, error: BaseException) -> bool:
        """Complete the future with an exception.

        Args:
            error: The exception that `result` will raise.

        Returns:
            True if this call completed the future, or False if it was already done.
        """
        return self._finish(None, error, False)

    def cancel(self) -> bool:
        """Cancel the future, so that `result` raises `CancelledFutureError`.

        The underlying operation is not stopped and may still take effect.

        Returns:
            True if this call canceled the future, or False if it was already done.
        """
        return self._finish(None, CancelledFutureError("the future was cancelled"), True)

    def cancelled(self) -> bool:
        """Return whether the future was canceled."""
        return self._cancelled

    def done(self) -> bool:
        """Return whether the future has completed, failed or been canceled."""
        return self._done

    def result(self, timeout: float | None = None) -> T:
        """Wait until the future is done and return its result.

        Args:
            timeout: The maximum time to wait in seconds, or None to wait indefinitely.

        Returns:
            The value that the future was completed with.

        Raises:
            TimeoutError: If the future is not done within `timeout`.
            CancelledFutureError: If the future was canceled.
            Exception: The exception that the future was completed with, if any.
        """
        self._wait(timeout)
        if self._exception is not None:
            raise self._exception
        return cast(T, self._result)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Wait until the future is done and return its exception.

        Args:
            timeout: The maximum time to wait in seconds, or None to wait indefinitely.

        Returns:
            The exception, or None if the future completed normally. A canceled future returns a
            `CancelledFutureError`.

        Raises:
            TimeoutError: If the future is not done within `timeout`.
        """
        self._wait(timeout)
        return self._exception

    def add_done_callback(self, callback: Callable[[CompletableFuture[T]], None]) -> None:
        """Register a function to call when the future is done.

        If the future is already done, the callback runs immediately. Otherwise it runs on the
        thread that completes or cancels the future.

        Args:
            callback: A callable that takes this future as its only argument.
        """
        with self._condition:
            if not self._done:
                self._callbacks.append(callback)
                return
        callback(self)

    def _finish(self, value: T | None, error: BaseException | None, cancelled: bool) -> bool:
        with self._condition:
            if self._done:
                return False
            self._result, self._exception, self._cancelled = value, error, cancelled
            self._done = True
            callbacks, self._callbacks = self._callbacks, []
            self._condition.notify_all()
        for callback in callbacks:
            callback(self)
        return True

    def _wait(self, timeout: float | None) -> None:
        with self._condition:
            if not self._condition.wait_for(lambda: self._done, timeout):
                raise TimeoutError(f"no result within {timeout} s")

    def __repr__(self) -> str:
        state = "cancelled" if self._cancelled else "done" if self._done else "pending"
        return f"CompletableFuture({state})"


def run_async(work: Callable[[], T]) -> CompletableFuture[T]:
    """Run `work` on a new daemon thread and return a future for its result."""
    future: CompletableFuture[T] = CompletableFuture()

    def run() -> None:
        try:
            future.complete(work())
        # Store any exception, so that `result()` raises it in the caller.
        except Exception as error:
            future.complete_exceptionally(error)

    threading.Thread(target=run, name="flowyarn-async", daemon=True).start()
    return future
