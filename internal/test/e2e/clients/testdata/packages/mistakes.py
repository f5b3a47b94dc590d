"""Each line with a directive must not pass mypy, which reports directives that are not needed."""
from quorate import Quorate, TypedAsyncQuorate, TypedQuorate
from typed import Events, OrderPlaced


async def use(q: TypedQuorate[Events], aq: TypedAsyncQuorate[Events], untyped: Quorate) -> int:
    q.append("s", "x", [{"type": "OrderPlaced", "data": {"total": 1}}, {"type": "OrderPaid"}])
    q.append("s", "x", [OrderPlaced(type="OrderPlaced", data={"total": "1"})])  # type: ignore
    q.append("s", "x", [{"type": "OrderPlaecd", "data": {"total": 1}}])  # type: ignore
    await aq.append("s", "x", [{"type": "OrderPlaced", "data": {}}])  # type: ignore
    q.consume("s", "w", print, create={"backoff": 1})  # type: ignore
    untyped.append("s", "x", [{"type": "Anything"}])["positon"]  # type: ignore
    async for e in aq.read("s"):
        if e["type"] == "OrderPlaced":
            return e["data"]["total"]
        e["data"]  # type: ignore
    return untyped.update("s", "x", initial=int, evolve=lambda n, e: n + e["version"], decide=lambda n: []).state
