"""A scenario for mcp-client.py, whose functions it uses."""


async def scenario():
    other = (await gaia("token", "add", "other", "--grant", "work:session", "--grant", "memory")).strip()
    async with session() as a, session() as b, session("--project", "x") as c, session(GAIA_TOKEN=other) as d:
        await a("remember", "Saved as memory 1", content="The tests need make check")
        await b("remember", "Already saved as memory 1", content="The tests need make check")
        await b("recall", "make check", query="How do I run a test?")
        for stranger in c, d:
            await stranger("recall", "No memory matches", query="tests")
        await d("forget", "There is no memory 1", id=1)
        await b("remember", "Saved as memory 2", content="The tests need make verify", replaces=1)
        assert "make check" not in await a("recall", "make verify", query="tests")
        await a("remember", "split it", error=True, content="x" * 9000)
        await a("forget", "was deleted", id=2)
        await b("recall", "No memory matches", query="tests")
