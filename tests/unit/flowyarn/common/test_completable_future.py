import threading

import pytest
from deadline import DEADLINE_S

from flowyarn.common.completable_future import CancelledFutureError, CompletableFuture


def test_a_result():
    future = CompletableFuture()
    assert not future.done()
    assert future.complete(5)
    assert not future.complete(6), "the first wins"
    assert (future.done(), future.result(), future.exception()) == (True, 5, None)
    assert CompletableFuture.completed("x").result() == "x"


def test_an_error():
    future = CompletableFuture()
    future.complete_exceptionally(ValueError("no"))
    assert isinstance(future.exception(), ValueError)
    with pytest.raises(ValueError, match="no"):
        future.result()


def test_cancelled():
    future = CompletableFuture()
    assert future.cancel() and future.cancelled() and future.done()
    with pytest.raises(CancelledFutureError):
        future.result()
    assert not CompletableFuture.completed(1).cancel()


def test_waiting():
    future = CompletableFuture()
    with pytest.raises(TimeoutError):
        future.result(timeout=0.001)
    thread = threading.Thread(target=future.complete, args=(7,))
    thread.start()
    assert future.result(timeout=DEADLINE_S) == 7
    thread.join()


def test_callbacks():
    seen = []
    future = CompletableFuture()
    future.add_done_callback(lambda f: seen.append(f.result()))
    future.complete(1)
    future.add_done_callback(lambda f: seen.append(f.result() + 1))
    assert seen == [1, 2]
    assert repr(future) == "CompletableFuture(done)"
