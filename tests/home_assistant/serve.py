"""Runs the web server and login API of a real Home Assistant with /config/configuration.yaml."""

import asyncio

from homeassistant import auth, bootstrap, config, config_entries, loader
from homeassistant.core import HomeAssistant
from homeassistant.setup import async_setup_component


async def main() -> None:
    home = HomeAssistant("/config")
    home.config.skip_pip = True
    loader.async_setup(home)
    settings = await config.async_hass_config_yaml(home)
    home.config_entries = config_entries.ConfigEntries(home, settings)
    await bootstrap.async_load_base_functionality(home)
    home.auth = await auth.auth_manager_from_config(home, [{"type": "homeassistant"}], [])
    assert await async_setup_component(home, "auth", settings)
    await home.async_start()
    print("started", flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
