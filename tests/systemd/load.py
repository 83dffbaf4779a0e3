"""Opens new connections for some seconds, and fails if one request does: load.py SECONDS. 0 waits for one that succeeds."""
import socket
import ssl
import sys
import threading
import time

SECONDS = float(sys.argv[1])
HOST = "hello.apps.example.com"
CONTEXT = ssl.create_default_context(cafile="/var/lib/atoll/control/public-ca.pem")
REQUEST = f"GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n".encode()
answered, failed = [], []


def ask():
    with CONTEXT.wrap_socket(socket.create_connection(("192.0.2.10", 443), 10), server_hostname=HOST) as connection:
        connection.sendall(REQUEST)
        answer = b"".join(iter(lambda: connection.recv(4096), b""))
    if not (answer.startswith(b"HTTP/1.1 200") and answer.endswith(b"hi\n")):
        raise OSError(f"answered {answer[:80]}")


def run(until):
    while time.monotonic() < until:
        try:
            ask()
            answered.append(1)
        except OSError as error:
            failed.append(repr(error))


if SECONDS:
    clients = [threading.Thread(target=run, args=(time.monotonic() + SECONDS,)) for _ in range(4)]
    for client in clients:
        client.start()
    for client in clients:
        client.join()
    print(len(answered), "answered,", len(failed), "failed", failed[:5])
    sys.exit(bool(failed) or not answered)
deadline = time.monotonic() + 120
while time.monotonic() < deadline:
    try:
        ask()
        print("answered again")
        sys.exit()
    except OSError:
        time.sleep(0.2)
sys.exit("the edge does not answer")
