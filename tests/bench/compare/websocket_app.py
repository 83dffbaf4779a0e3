"""A WebSocket echo server on the port given."""

import asyncio
import logging
import sys

from websockets.asyncio.server import serve


async def echo(connection) -> None:
    async for message in connection:
        await connection.send(message)


async def main(port: int) -> None:
    async with serve(echo, "127.0.0.1", port, compression=None, ping_interval=None, backlog=1024) as server:
        await server.serve_forever()


if __name__ == "__main__":
    # Each health check and each client that leaves without a closing handshake would log a traceback.
    logging.disable(logging.ERROR)
    asyncio.run(main(int(sys.argv[1])))
