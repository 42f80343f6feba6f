"""Prints live events, and resumes after a lost connection. It needs the package websockets.

    TOKEN=$(./gaia token sign ada --grant topic:broadcast) python3 docs/examples/live.py "$GAIA_URL" broadcast
"""
import asyncio, json, os, random, sys

import websockets


async def follow(url, topic):
    after = None
    while True:
        pause, count = random.uniform(0.5, 2), 0
        try:
            async with websockets.connect(f"ws{url[4:]}/ws?access_token={os.environ['TOKEN']}") as socket:
                async for text in socket:
                    message = json.loads(text)
                    match message["type"]:
                        case "hello":
                            await socket.send(json.dumps({"type": "subscribe", "topic": topic, "after": after}))
                        case "event":
                            print(message["topic"], json.dumps(message["data"]), flush=True)
                            after, count = message["offset"], count + 1
                            await socket.send(json.dumps({"type": "ack", "count": count}))
                        case "subscribed" | "gap":
                            print(text, file=sys.stderr)
                        case "close" if "retry_ms" in message:
                            pause = message["retry_ms"] / 1000
                        case "close" | "error":
                            sys.exit(message["message"])
                    after = message.get("offset", after)
        except (OSError, websockets.WebSocketException) as error:
            print(f"connecting again: {error}", file=sys.stderr)
        await asyncio.sleep(pause)


if len(sys.argv) != 3 or "TOKEN" not in os.environ:
    sys.exit(__doc__)
asyncio.run(follow(*sys.argv[1:]))
