"""``raftkvd gateway start``: a TCP gateway before a cluster, as ``etcd gateway start`` is."""

from __future__ import annotations

import argparse
import asyncio
import logging
import random
import signal
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from raftkv.proxy.directory import Directory
from raftkv.proxy.splice import Gateway, Incoming
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.notify import notify_systemd, start_logging
from raftkv.server.process.standard_error import print_last_line
from raftkv.server.proxies.command_line import put_command_first
from raftkv.server.settings.config import parse_url
from raftkv.server.settings.flags import ConfigError, parse_duration_s
from raftkv.server.sockets.listeners import Bound, Listener, bind, with_both_families

_LOG: Final = logging.getLogger("raftkv.gateway")


def run_gateway(arguments: Sequence[str]) -> int:
    """Serve until a signal arrives; the exit code."""
    parser = argparse.ArgumentParser(prog="raftkvd gateway", description="a TCP gateway")
    commands = parser.add_subparsers(dest="command", required=True)
    start = commands.add_parser(
        "start", help="start a gateway that forwards TCP connections to the members"
    )
    start.add_argument("--listen-addr", default="127.0.0.1:23790", help="address to listen on")
    start.add_argument(
        "--endpoints",
        default="127.0.0.1:2379",
        help="comma-separated member addresses, as HOST:PORT",
    )
    start.add_argument(
        "--retry-delay", default="1m0s", help="delay before retrying a failed endpoint"
    )
    options = parser.parse_args(put_command_first(arguments))
    start_logging("info")
    try:
        endpoints = [_address(text) for text in options.endpoints.split(",")]
        retry_s = parse_duration_s(options.retry_delay, "--retry-delay")
        url = parse_url(f"http://{options.listen_addr}", "--listen-addr")
        bound = with_both_families([Bound("gateway", url, one) for one in bind(url)])
    except ConfigError as error:
        print_last_line(f"raftkvd: {error}")
        return 1
    directory = Directory(retry_s, random.Random())  # noqa: S311 - only an order
    directory.replace(endpoints)
    loop = new_event_loop()
    try:
        loop.run_until_complete(_serve(loop, directory, bound))
    finally:
        loop.close()
    return 0


def _address(text: str) -> str:
    """``HOST:PORT``, perhaps written as a URL."""
    address = urlsplit(text.strip()).netloc if "://" in text else text.strip()
    parse_url(f"http://{address}", "--endpoints")
    return address


async def _serve(
    loop: asyncio.AbstractEventLoop, directory: Directory, bound: Sequence[Bound]
) -> None:
    stopped = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopped.set)
    gateway = Gateway(loop, directory)
    listeners = [Listener(one, lambda: Incoming(gateway)) for one in bound]
    for listener in listeners:
        await listener.serve(None)
    _LOG.info("ready to proxy client requests to %s", ", ".join(directory.endpoints))
    notify_systemd("READY=1")
    await stopped.wait()
    for listener in listeners:
        listener.close()
    gateway.close()
