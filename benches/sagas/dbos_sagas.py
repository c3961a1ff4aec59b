"""The sagas of src/main.rs as workflows of DBOS: `dbos_sagas.py URL async|blocking CLIENTS SECONDS`."""
import asyncio
import json
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from dbos import DBOS, SetWorkflowID

url, mode, clients, seconds = sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])
DBOS(config={"name": "sagas", "system_database_url": url, "sys_db_pool_size": clients, "enable_otlp": False, "log_level": "ERROR"})


@DBOS.step()
def step(number):
    return number + 1


@DBOS.workflow()
def order(number):
    return step(step(step(number)))


@DBOS.step()
async def async_step(number):
    return number + 1


@DBOS.workflow()
async def async_order(number):
    return await async_step(await async_step(await async_step(number)))


def turns(until, times):
    while (started := time.perf_counter()) < until:
        yield len(times)
        times.append((time.perf_counter() - started) * 1e3)


def client(until, times):
    for number in turns(until, times):
        with SetWorkflowID(str(uuid.uuid4())):
            assert order(number) == number + 3


async def async_client(until, times):
    for number in turns(until, times):
        with SetWorkflowID(str(uuid.uuid4())):
            assert await async_order(number) == number + 3


async def measure(window):
    begun, times = time.perf_counter(), []
    if mode == "async":
        await asyncio.gather(*(async_client(begun + window, times) for _ in range(clients)))
    else:
        with ThreadPoolExecutor(clients) as threads:
            list(threads.map(lambda _: client(begun + window, times), range(clients)))
    times.sort()
    rate = len(times) / (time.perf_counter() - begun)
    return {"rate": rate, "p50": times[len(times) // 2], "p99": times[len(times) * 99 // 100]}


async def main():
    await measure(1)  # opens the connections
    print(json.dumps(await measure(seconds)), flush=True)


DBOS.launch()
asyncio.run(main())
DBOS.destroy()
