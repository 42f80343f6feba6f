"""The Python worker of the scenario `development`."""
from gaia_fleet import Fleet

fleet = Fleet()


@fleet.job("hello.greet.v1")
def greet(name: str) -> str:
    return f"Hello, {name}!"
