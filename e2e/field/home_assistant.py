"""Runs Home Assistant in the current folder, and writes its owner's access token to the file token. SETUP_PORT is its port.

The command `hass` insists on the frontend and dozens of other integrations. This script starts only those that the test uses.
e2e/field_homeassistant_test.go then sends the requests that the frontend would send.
"""

import asyncio
import logging
from datetime import timedelta
from pathlib import Path

from homeassistant import bootstrap, config_entries, core, core_config, loader, setup
from homeassistant.auth.const import GROUP_ID_ADMIN

INTEGRATIONS = ["homeassistant", "api", "websocket_api", "config", "input_boolean", "conversation", "assist_pipeline", "ai_task"]
CONFIGURATION = {"input_boolean": {"lamp": {"name": "Reading lamp"}}}


async def start() -> core.HomeAssistant:
    hass = core.HomeAssistant(str(Path.cwd()))
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, CONFIGURATION)
    await bootstrap.async_load_base_functionality(hass)
    await core_config.async_process_ha_core_config(hass, {})

    for name in INTEGRATIONS:
        assert await setup.async_setup_component(hass, name, CONFIGURATION), f"{name} did not start"
    await hass.async_start()
    return hass


async def owner_token(hass: core.HomeAssistant) -> str:
    owner = await hass.auth.async_create_user("Owner", group_ids=[GROUP_ID_ADMIN])
    login = await hass.auth.async_create_refresh_token(owner, "http://localhost/", access_token_expiration=timedelta(days=1))
    return hass.auth.async_create_access_token(login)


async def main() -> None:
    logging.basicConfig(level=logging.WARNING)
    hass = await start()
    Path("token").write_text(await owner_token(hass) + "\n")
    await asyncio.Event().wait()  # until the test ends the process


asyncio.run(main())
