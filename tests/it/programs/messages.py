"""Messages between the processes of a web application."""

import asyncio
import json

import redis
from harness import URL, run, wait_for


async def channels():
    """Both layers of Django Channels."""
    from channels_redis.core import RedisChannelLayer
    from channels_redis.pubsub import RedisPubSubChannelLayer

    for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
        sender, receiver = (kind(hosts=[{"address": URL, "socket_timeout": None}]) for _ in range(2))
        channel = await receiver.new_channel()
        await receiver.group_add("room", channel)
        if kind is RedisPubSubChannelLayer:
            # The layer does not wait until its subscription is confirmed.
            await asyncio.to_thread(wait_for, lambda: redis.from_url(URL).pubsub_channels("*room"))
        for send, to in [(sender.send, channel), (sender.group_send, "room")]:
            heard, _ = await asyncio.gather(receiver.receive(channel), send(to, {"type": "news", "to": to}))
            assert heard == {"type": "news", "to": to}
        await receiver.flush()
        await sender.flush()


def socketio():
    """A process without clients emits to the client of a server, which polls."""
    import socketio
    from werkzeug.test import Client

    server = socketio.Server(async_mode="threading", client_manager=socketio.RedisManager(URL))
    browser, path = Client(socketio.WSGIApp(server)), "/socket.io/?EIO=4&transport=polling"
    path += "&sid=" + json.loads(browser.get(path).text[1:])["sid"]
    browser.post(path, data="40")
    assert browser.get(path).text.startswith("40")
    wait_for(lambda: redis.from_url(URL).pubsub_channels("socketio"))
    socketio.RedisManager(URL, write_only=True).emit("news", "hello")
    assert browser.get(path).text == '42["news","hello"]'


run(globals())
