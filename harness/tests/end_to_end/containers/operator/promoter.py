"""The operator. It promotes a standby when no primary is in touch with one, and moves the label `role=primary`.

It never stops the old primary. With LEASE=true it waits until that one's lease must have run out.
"""

import asyncio
import http.client
import json
import os
import signal
import ssl
import time
from pathlib import Path

from wire import LEASE_S, Link, log

MEMBERS = ["kv-0", "kv-1", "kv-2"]
MAJORITY = 2
POLL_S = 0.3
# The time without a primary before a failover, and the allowance for clocks at the end of a lease.
PATIENCE_S, MARGIN_S = 1.0, 0.5
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class Operator:
    def __init__(self):
        self.addresses = dict.fromkeys(MEMBERS)
        self.links = {member: Link(member, self.addresses) for member in MEMBERS}
        self.primary = None
        context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
        self.api = http.client.HTTPSConnection(os.environ["KUBERNETES_SERVICE_HOST"], timeout=10, context=context)

    def request_pods(self, method, suffix, body=None):
        path = f"/api/v1/namespaces/{(ACCOUNT / 'namespace').read_text()}/pods{suffix}"
        token = (ACCOUNT / "token").read_text()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"}
        self.api.request(method, path, body and json.dumps(body), headers)
        return json.load(self.api.getresponse())

    def reconcile_pods(self):
        for pod in self.request_pods("GET", "?labelSelector=app%3Dkv").get("items", []):
            name = pod["metadata"]["name"]
            self.addresses[name] = pod["status"].get("podIP")
            role = "primary" if name == self.primary else "standby"
            if self.primary and pod["metadata"]["labels"].get("role") != role:
                patch = {"metadata": {"labels": {"role": role}}}
                self.request_pods("PATCH", f"/{name}?fieldManager=kv-operator", patch)

    async def keep_labels(self):
        while True:
            try:
                await asyncio.to_thread(self.reconcile_pods)
            except (OSError, ValueError, http.client.HTTPException) as error:
                log(f"the API server does not answer: {error}")
                self.api.close()
            await asyncio.sleep(2 * POLL_S)

    async def ask(self, members, f, **request):
        calls = (self.links[member].call(f, addresses=self.addresses, **request) for member in members)
        return [status for status in await asyncio.gather(*calls) if status]

    async def keep_primary(self):
        seen_at = time.monotonic()
        while True:
            statuses = await self.ask(MEMBERS, "status")
            epoch = max((status["term"] for status in statuses), default=0)
            for status in statuses:
                if status["is_in_touch"] and status["term"] == epoch:
                    self.primary, seen_at = status["node"], time.monotonic()
            if time.monotonic() - seen_at > PATIENCE_S and len(statuses) >= MAJORITY:
                await self.fail_over([status["node"] for status in statuses], epoch + 1)
                seen_at = time.monotonic()
            await asyncio.sleep(POLL_S)

    async def fail_over(self, answering, epoch):
        voters = sorted(answering, key=lambda member: member == self.primary)[:MAJORITY]
        # From here on, these take no entry from the old primary, and so do not renew its lease.
        prepared = await self.ask(voters, "prepare", epoch=epoch)
        if len(prepared) < MAJORITY:
            return
        if os.environ["LEASE"] == "true":
            await asyncio.sleep(LEASE_S + MARGIN_S)
        self.primary = max(prepared, key=lambda status: (status["last_term"], status["last_index"]))["node"]
        log(f"promoting {self.primary} in epoch {epoch}")
        await self.ask([self.primary], "promote", epoch=epoch)


async def main():
    operator = Operator()
    await asyncio.gather(operator.keep_labels(), operator.keep_primary())


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
asyncio.run(main())
