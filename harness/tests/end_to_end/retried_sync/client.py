import json, socket, sys

node = json.loads(input())["node"]["addr"]
print(json.dumps({"hello": 1, "supports": ["set-add", "set-read"]}), flush=True)
for request in map(json.loads, sys.stdin):
    reply = {"type": "fail", "error": "no reply"}
    try:
        with socket.create_connection((node, 7000), 2) as link:
            if request["f"] == "set-add":
                reply["type"] = "info"
            link.sendall(json.dumps([request["f"], request.get("value")]).encode() + b"\n")
            reply = {"type": "ok", "value": json.loads(link.makefile().readline())}
    except (OSError, ValueError):
        pass
    print(json.dumps({"id": request["id"], **reply}), flush=True)
