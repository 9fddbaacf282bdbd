"""The Helm chart against a real control plane, with real nodes in its pods."""

import contextlib
import itertools
import json
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import kubernetes_validate
import yaml
from control_plane import APPS, BATCH, CORE, NAMESPACE, ControlPlane
from harness import DEPLOY, Site, ask, certificate, run, wait
from kubelets import ZONE, Kubelets, Pod

CHART = DEPLOY / "chart"
# The commit of release 0.3.0.
RELEASED = "4517b1a1"


def render(release: str, *values: str) -> dict[str, dict]:
    """The manifests by kind and name, as a tool without a cluster gets them."""
    text = run("helm", "template", release, CHART, "--namespace", NAMESPACE, *(f"--set={value}" for value in values))
    manifests = [manifest for manifest in yaml.safe_load_all(text) if manifest]
    for manifest in manifests:
        kubernetes_validate.validate(manifest, kubernetes_validate.utils.latest_version(), strict=True)
    return {f"{manifest['kind']}/{manifest['metadata']['name']}": manifest for manifest in manifests}


class Release:
    """An installation of the chart, as its operator sees it."""

    def __init__(self, kubelets: Kubelets, release: str) -> None:
        self.kubelets, self.api, self.release, self.name = kubelets, kubelets.api, release, f"{release}-ringraft"

    def helm(self, verb: str, *words: object) -> list[object]:
        return ["helm", verb, self.release, *words, "--kubeconfig", self.api.config, "--timeout=2m"]

    def install(self, *flags: str, chart: Path = CHART) -> None:
        run(*self.helm("install", chart, "--wait", "--set=storage.className=late,backup.className=late", *flags))

    def upgrade(self, values: str, *flags: str, waits: bool = True) -> None:
        began = time.monotonic()
        run(*self.helm("upgrade", CHART, "--reuse-values", f"--set={values}", *flags, *["--wait"] * waits))
        print(f"{self.release}: {values} in {time.monotonic() - began:.0f} s", flush=True)

    def refusal(self, values: str) -> str:
        """The hook's last line in an upgrade that must fail, and must leave the StatefulSet as it is."""
        before = self.api.all(f"{APPS}/statefulsets")[self.name]["spec"]
        done = subprocess.run(self.helm("upgrade", CHART, "--reuse-values", f"--set={values}"), capture_output=True, text=True)
        assert "pre-upgrade hooks failed" in done.stderr, done
        assert self.api.all(f"{APPS}/statefulsets")[self.name]["spec"] == before
        return self.job_log("drain").splitlines()[-1]

    def job_log(self, job: str) -> str:
        return [pod for pod in self.kubelets.pods.copy().values() if pod.labels.get("job-name") == f"{self.name}-{job}"][-1].box.log()

    def run_job(self, job: str, spec: dict) -> str:
        self.api.create(f"{BATCH}/jobs", f"{self.name}-{job}", spec=spec)
        wait(f"the job {job}", lambda: self.api.all(f"{BATCH}/jobs")[f"{self.name}-{job}"]["status"].get("succeeded"))
        return self.job_log(job)

    def pod(self, ordinal: int) -> Pod:
        return self.kubelets.pods[f"{self.name}-{ordinal}"]

    def ready(self) -> list[str]:
        return self.kubelets.ready({"app.kubernetes.io/instance": self.release})

    def password(self) -> str:
        return (self.api.site.volume(self.name) / "password").read_text()

    def ask(self, command: str) -> str:
        """The reply of any ready pod, as through the Service."""
        return "".join(ask(random.choice(self.ready()), [f"AUTH {self.password()}", command])[1:2])

    def status(self) -> dict:
        return json.loads(self.pod(1).box.execute(["ringraft", "status", "--json"]).stdout)

    def await_members(self, count: int) -> None:
        def are_there() -> bool:
            status = self.status()
            states = [member["state"] for member in status["members"]]
            return states == ["active"] * count and all(node["replicas"] for node in status["placing"]["nodes"])

        wait(f"{count} pods", lambda: len(self.ready()) == count and f"{self.name}-{count}" not in self.api.all(f"{CORE}/pods"))
        wait(f"{count} members with replicas", are_there)

    @contextlib.contextmanager
    def without(self, *ordinals: int) -> Iterator[None]:
        """Kills the containers of some pods, and keeps them down meanwhile."""
        pods = [self.pod(ordinal) for ordinal in ordinals]
        for pod in pods:
            pod.is_down = True
        wait("the end of the containers", lambda: not any(pod.is_ready for pod in pods))
        yield
        for pod in pods:
            pod.is_down = False


@contextlib.contextmanager
def writing(release: Release, acknowledged: list[str]) -> Iterator[None]:
    """Writes keys meanwhile, and allows no error reply."""
    errors, ends = [], threading.Event()

    def write() -> None:
        for number in itertools.takewhile(lambda _: not ends.wait(0.05), itertools.count()):
            if (reply := release.ask(f"SET key{number} {number}")) == "+OK":
                acknowledged.append(f"key{number}")
            elif reply:
                errors.append(reply)

    writer = release.kubelets.threads.submit(write)
    try:
        yield
    finally:
        ends.set()
    writer.result()
    assert acknowledged and not errors, errors


def furnish(api: ControlPlane) -> None:
    """Makes three machines without zones, of which two are a quarter full, a quota, and a storage class that waits for a pod."""
    for name in "abc":
        add_machine(api, name)
    api.create("/api/v1/namespaces", "others")
    wait("an account", lambda: api.all("/api/v1/namespaces/others/serviceaccounts"))
    load = {"name": "load", "image": "load", "resources": {"requests": {"cpu": "8", "memory": "16Gi"}}}
    for name in "ab":
        api.create("/api/v1/namespaces/others/pods", name, spec={"nodeName": name, "containers": [load]})
    api.create("/apis/storage.k8s.io/v1/storageclasses", "late", provisioner="played", volumeBindingMode="WaitForFirstConsumer", allowVolumeExpansion=True)
    api.create(f"{CORE}/resourcequotas", "quota", spec={"hard": {"requests.cpu": "32", "requests.memory": "64Gi", "limits.memory": "64Gi"}})
    wait("the quota", lambda: api.all(f"{CORE}/resourcequotas")["quota"]["status"])


def add_machine(api: ControlPlane, name: str, zone: str = "") -> None:
    labels = {"kubernetes.io/hostname": name} | ({ZONE: zone} if zone else {})
    api.create("/api/v1/nodes", name, labels, status={"capacity": {"cpu": "32", "memory": "64Gi", "pods": "110"}})


def add_certificate(release: Release) -> str:
    """Makes a Secret for TLS, and returns the value that names it."""
    certificate(folder := release.api.folder / release.name, release.name)
    release.api.create(f"{CORE}/secrets", f"{release.name}-tls", stringData={key: (folder / key).read_text() for key in ("tls.crt", "tls.key", "ca.crt")})
    return f"tls.secretName={release.name}-tls"


def check_rendering() -> None:
    run("helm", "lint", "--strict", CHART)
    bare = render("shop", "secretName=own", "backup.enabled=false", "upgradeHook=false", "pods=1", "founders=1")
    assert not [name for name in bare if name.startswith(("Job", "Secret", "Persistent"))]
    larger = render("shop", "storage.firstSize=20Gi", "storage.size=1Ti")
    claims = [*larger["StatefulSet/shop-ringraft"]["spec"]["volumeClaimTemplates"], larger["PersistentVolumeClaim/data-shop-ringraft-2"]]
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["20Gi", "1Ti"]
    for value, reason in [("pods=2", "pods from founders"), ("storage.firstSize=1Ti", "cannot shrink")]:
        assert reason in subprocess.run(["helm", "template", CHART, f"--set={value}"], capture_output=True, text=True).stderr


def check_installation(shop: Release) -> None:
    # Argo CD runs the hook before anything of the chart exists.
    assert "none has to be drained" in shop.run_job("first", render(shop.release)[f"Job/{shop.name}-drain"]["spec"])
    shop.install(f"--set={add_certificate(shop)},extraArgs={{--groups=4,--balance-after=1s}}")
    assert sorted(shop.pod(ordinal).spec["nodeName"] for ordinal in range(3)) == ["a", "b", "c"]
    assert shop.api.all(f"{CORE}/persistentvolumeclaims")[f"{shop.name}-backups"]["status"]["phase"] == "Bound"
    names = [f"{shop.name}-{ordinal}.{shop.name}-peers.{NAMESPACE}.svc" for ordinal in range(3)]
    masters = {ask(shop.pod(ordinal).address, ["SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"], 26379)[2] for ordinal in range(3)}
    assert len(masters) == 1 and masters <= set(names), masters


def check_growth_update_and_drain(shop: Release) -> None:
    shop.upgrade("pods=5")
    shop.await_members(5)
    shop.upgrade("image.tag=second")
    assert [shop.pod(ordinal).container["image"] for ordinal in range(5)] == ["ringraft:second"] * 5
    shop.upgrade("pods=3")
    shop.await_members(3)
    assert shop.pod(4).exit_codes[:2] == [1, 2], "the container of a drained pod starts again, and must not join anew"


def check_pods_that_are_down(shop: Release) -> None:
    with shop.without(0):
        assert shop.refusal("image.tag=third") == f"refused: the update would stop {shop.name}-1 while {shop.name}-0 is not ready"
        # A pod that is deleted all the same serves on, beyond the first round of its wait.
        needed, began = shop.pod(2), time.monotonic()
        shop.api.call("DELETE", f"{CORE}/pods/{needed.name}")
        wait("writes beside a deleted pod", lambda: shop.ask("SET held 1") == "+OK" and time.monotonic() > began + 15)
        assert needed.is_deleted and needed.box.is_running()
    wait("the successor of the deleted pod", lambda: shop.pod(2) is not needed)
    needed.box.finish()
    shop.await_members(3)

    # An update that has broken the last pod can be taken back.
    shop.upgrade("extraArgs={--no-such-flag}", waits=False)
    wait("a broken pod", lambda: 2 in shop.pod(2).exit_codes)
    shop.upgrade("extraArgs={--groups=4,--balance-after=1s}")

    with shop.without(0):
        shop.upgrade("pods=4", waits=False)
        wait("a pod that joins while the first is down", lambda: shop.pod(3).is_ready)
    shop.await_members(4)

    # The claim of a pod that is down never learns of the drain.
    with shop.without(3):
        shop.upgrade("pods=3")
        shop.await_members(3)
    assert not (shop.api.site.volume(f"data-{shop.name}-3") / "node/removed").exists()
    shop.upgrade("pods=4")
    shop.await_members(4)
    assert len(shop.pod(3).exit_codes) == 1, "the first start learns of the removal, and the second joins"


def check_new_password(shop: Release) -> None:
    old, new = shop.password(), "new#$pass*word"
    shop.api.call("PATCH", f"{CORE}/secrets/{shop.name}", {"stringData": {"password": new}})
    assert shop.refusal("pods=4").endswith("put it into the Secret as oldPassword")
    shop.api.call("PATCH", f"{CORE}/secrets/{shop.name}", {"stringData": {"oldPassword": old}})
    shop.upgrade("pods=4")
    assert [ask(shop.pod(3).address, [f"AUTH {word}"])[0].split()[0] for word in (old, new)] == ["-WRONGPASS", "+OK"]


def check_outage(shop: Release, acknowledged: list[str]) -> None:
    """All pods go at once, and come back at new addresses. These are of IPv6, and the machines have zones by then."""
    for name, zone in zip("defghi", "xxxxyz"):
        add_machine(shop.api, name, zone)
    zoned = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "Exists"}]}]}
    affinity = json.dumps({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": zoned}})
    with shop.without(0, 1, 2, 3):
        assert shop.refusal("pods=3") == "refused: no node answers, so none can be drained"
        shop.kubelets.network = "fd78::"
        shop.upgrade("tls.only=true,extraArgs={--groups=4,--http=[::]:9101}", f"--set-json=affinity={affinity}", waits=False)
        wait("the start of the update", lambda: ":" in shop.pod(3).address)
        for ordinal in range(3):
            shop.api.call("DELETE", f"{CORE}/pods/{shop.name}-{ordinal}")
        shop.await_members(4)
    wait("all zones", lambda: {node["zone"] for node in shop.status()["placing"]["nodes"]} == set("xyz"))
    assert "the backup is" in shop.run_job("now", shop.api.all(f"{BATCH}/cronjobs")[f"{shop.name}-backup"]["spec"]["jobTemplate"]["spec"])
    client = ["redis-cli", "-h", shop.pod(3).address, "-p", 6101, "-a", shop.password(), "--tls", "--cacert", shop.api.folder / shop.name / "ca.crt"]
    assert run(*client, "EXISTS", *acknowledged) == f"{len(acknowledged)}\n"


def check_released_chart(old: Release) -> None:
    """A single node of the released chart keeps its values and its key, and gets a certificate and a larger volume."""

    def sizes() -> list[str]:
        claims = [claim for name, claim in old.api.all(f"{CORE}/persistentvolumeclaims").items() if name.startswith(f"data-{old.name}")]
        return [claim["spec"]["resources"]["requests"]["storage"] for claim in claims if "deletionTimestamp" not in claim["metadata"]]

    chart = old.api.folder / "released.tgz"
    run("git", "archive", "--prefix=ringraft/", "--output", chart, f"{RELEASED}:engine/deploy/chart", cwd=DEPLOY.parents[1])
    old.install("--set=pods=1,founders=1,backup.enabled=false,storage.size=1.5Gi", chart=chart)
    assert old.ask("INCR count") == ":1"
    old.upgrade(f"backup.enabled=true,{add_certificate(old)}")
    assert "no node answers" not in old.job_log("drain")
    old.upgrade("storage.size=3Gi", "--take-ownership", "--force-conflicts")
    old.upgrade("pods=2")
    assert sizes() == ["3Gi"] * 2
    run(*old.helm("rollback", 2, "--wait"))
    assert old.ask("INCR count") == ":2"
    run(*old.helm("uninstall"))
    assert sizes() == ["3Gi"] * 2


def check(site: Site) -> None:
    check_rendering()
    furnish(api := ControlPlane(site))
    with contextlib.closing(Kubelets(api)) as kubelets:
        check_released_chart(Release(kubelets, "old"))
        shop, acknowledged = Release(kubelets, "shop"), []
        check_installation(shop)
        with writing(shop, acknowledged):
            check_growth_update_and_drain(shop)
        check_pods_that_are_down(shop)
        check_new_password(shop)
        check_outage(shop, acknowledged)
