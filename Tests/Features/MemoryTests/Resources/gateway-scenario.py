"""A scenario for gateway-clients.py, whose functions it uses."""


def scenario():
    fleet = start_fleet()
    memory = '{"user": "mina", "content": "Likes chess"}'
    same(call("/api/memory", KEY, memory, {"Content-Type": "application/json"}).status, 201)
    seen = [call("/api/memory/context?user=mina", key, headers={"X-Gaia-Principal": "key:ada"}) for key in (KEY, "gk_eve", None)]
    same([(one.status, "chess" in one.text) for one in seen], [(200, True), (200, False), (401, False)])
    fleet.kill()
    eventually(lambda: is_free(PORT))
