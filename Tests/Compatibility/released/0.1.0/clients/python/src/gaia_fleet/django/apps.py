from django.apps import AppConfig
from django.utils.module_loading import autodiscover_modules


class FleetConfig(AppConfig):
    name = "gaia_fleet.django"
    label = "gaia_fleet"

    def ready(self) -> None:
        autodiscover_modules("tasks")
