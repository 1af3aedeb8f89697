import threading

import pytest
from deadline import DEADLINE_S

from flowyarn.common.completable_future import CancelledFutureError, CompletableFuture


def test_future_completes_once_with_result():
    future = CompletableFuture()
    assert not future.done()
    assert future.complete(5)
    assert not future.complete(6), "the first result must win"
    assert (future.done(), future.result(), future.exception()) == (True, 5, None)
    assert CompletableFuture.completed("x").result() == "x"


def test_future_completes_exceptionally():
    future = CompletableFuture()
    future.complete_exceptionally(ValueError("no"))
    assert isinstance(future.exception(), ValueError)
    with pytest.raises(ValueError, match="no"):
        future.result()


def test_only_pending_future_can_be_cancelled():
    future = CompletableFuture()
    assert future.cancel() and future.cancelled() and future.done()
    with pytest.raises(CancelledFutureError):
        future.result()
    assert not CompletableFuture.completed(1).cancel()


def test_result_blocks_until_completion_or_timeout():
    future = CompletableFuture()
    with pytest.raises(TimeoutError):
        future.result(timeout=0.001)
    thread = threading.Thread(target=future.complete, args=(7,))
    thread.start()
    assert future.result(timeout=DEADLINE_S) == 7
    thread.join()


def test_callbacks_run_when_added_before_or_after_completion():
    seen = []
    future = CompletableFuture()
    future.add_done_callback(lambda f: seen.append(f.result()))
    future.complete(1)
    future.add_done_callback(lambda f: seen.append(f.result() + 1))
    assert seen == [1, 2]
    assert repr(future) == "CompletableFuture(done)"
