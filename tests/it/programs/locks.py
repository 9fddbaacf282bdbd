"""Locks and rate limits."""

from harness import URL, run


def limits():
    from limits import parse, storage, strategies

    for name, strategy in strategies.STRATEGIES.items():
        limiter = strategy(storage.storage_from_string(URL))
        assert [limiter.hit(parse("2/day"), name) for _ in range(3)] == [True, True, False], name


def slowapi():
    from slowapi import Limiter
    from starlette.applications import Starlette
    from starlette.responses import PlainTextResponse
    from starlette.routing import Route
    from starlette.testclient import TestClient

    @Limiter(key_func=lambda: "somebody", storage_uri=URL).limit("2/day")
    def page(request):
        return PlainTextResponse("fine")

    client = TestClient(Starlette(routes=[Route("/", page)]))
    assert [client.get("/").status_code for _ in range(3)] == [200, 200, 429]


def pottery():
    import redis
    from pottery import Redlock

    lock, other = (Redlock(key="printer", masters={redis.from_url(URL)}, auto_release_time=1000) for _ in range(2))
    assert lock.acquire() and not other.acquire(blocking=False)
    lock.release()
    assert other.acquire(blocking=False)


async def aioredlock():
    from aioredlock import Aioredlock

    locks = Aioredlock([URL])
    lock = await locks.lock("scanner", lock_timeout=1000)
    assert await locks.is_locked("scanner")
    await locks.extend(lock)
    await locks.unlock(lock)
    assert not await locks.is_locked("scanner")
    await locks.destroy()


run(globals())
