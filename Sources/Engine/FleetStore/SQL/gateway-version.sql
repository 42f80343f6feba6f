select version from gaia.gateway_version
