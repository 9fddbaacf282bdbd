"""Caches and sessions."""

from harness import PORT, URL, run, wait_for


def django():
    """The built-in cache, sessions in it, and django-redis."""
    from django.conf import settings

    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
    caches = {"default": cache, "other": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/1"}}
    settings.configure(CACHES=caches, SESSION_ENGINE="django.contrib.sessions.backends.cache")
    import django as package

    package.setup()
    from django.contrib.sessions.backends.cache import SessionStore
    from django.core.cache import cache, caches

    cache.set("answer", {"is": 42}, timeout=100)
    assert cache.get("answer") == {"is": 42}
    assert cache.add("answer", 1) is False and cache.add("first", 1, timeout=60) is True
    assert cache.incr("first", 4) == 5 and cache.get_or_set("other", lambda: "made") == "made"
    cache.set_many({"a": 1, "b": 2}, timeout=50)
    assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": 2}
    assert cache.touch("a", 1) is True
    wait_for(lambda: cache.get("a") is None)
    cache.delete_many(["b", "other"])
    assert not cache.has_key("b")
    session = SessionStore()
    session["user"] = "alice"
    session.set_expiry(300)
    session.save()
    assert SessionStore(session.session_key)["user"] == "alice"
    session.flush()
    cache.clear()
    assert cache.get("answer") is None
    cache.set("lasting", 1, timeout=None)
    assert cache.get("lasting") == 1 and cache.delete("lasting")
    other = caches["other"]
    other.set_many({"page:1": 1, "page:2": 2, "user": 3}, timeout=1000)
    assert other.incr("user") == 4 and 0 < other.ttl("user") <= 1000
    assert other.delete_pattern("page:*") == 2 and other.keys("*") == ["user"]


def flask():
    """The cache, sessions on the server, and limits."""
    import redis
    from flask import Flask, session
    from flask_caching import Cache
    from flask_limiter import Limiter
    from flask_session import Session

    app = Flask("program")
    app.config.update(
        CACHE_TYPE="RedisCache", CACHE_REDIS_URL=URL, SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(URL)
    )
    cache, calls = Cache(app), []
    Session(app)
    limiter = Limiter(lambda: "somebody", app=app, storage_uri=URL)

    @app.get("/cached")
    @cache.cached(timeout=60)
    def cached():
        calls.append(1)
        return "page"

    @app.get("/visits")
    def visits():
        session["visits"] = session.get("visits", 0) + 1
        return str(session["visits"])

    @app.get("/limited")
    @limiter.limit("3 per hour")
    def limited():
        return "fine"

    client = app.test_client()
    assert [client.get("/cached").text for _ in range(3)] == ["page"] * 3 and len(calls) == 1
    assert [client.get("/visits").text for _ in range(3)] == ["1", "2", "3"]
    assert app.test_client().get("/visits").text == "1"
    assert [client.get("/limited").status_code for _ in range(4)] == [200, 200, 200, 429]


def dogpile():
    from dogpile.cache import make_region

    arguments = {"url": URL, "redis_expiration_time": 1000, "distributed_lock": True, "thread_local_lock": False}
    region = make_region().configure("dogpile.cache.redis", arguments=arguments)
    assert [region.get_or_create("dogpile", lambda: value) for value in (1, 2)] == [1, 1]
    region.delete("dogpile")
    assert region.get_or_create("dogpile", lambda: 3) == 3


async def aiocache():
    from aiocache import RedisCache

    cache = RedisCache(endpoint="127.0.0.1", port=PORT, namespace="aiocache", timeout=None)
    await cache.set("a", {"is": 1}, ttl=1000)
    await cache.multi_set([("b", 2), ("c", 3)], ttl=1000)
    assert await cache.multi_get(["a", "b", "c", "d"]) == [{"is": 1}, 2, 3, None]
    await cache.close()


def client_side_cache():
    """redis-py keeps what it has read until the server says that it has changed."""
    import redis
    from redis.cache import CacheConfig

    reader, writer = redis.Redis("127.0.0.1", PORT, protocol=3, cache_config=CacheConfig()), redis.from_url(URL)
    for value in (b"1", b"2", b"3"):
        writer.set("tracked", value)
        wait_for(lambda: reader.get("tracked") == value)
        assert reader.get_cache().size == 1


run(globals())
