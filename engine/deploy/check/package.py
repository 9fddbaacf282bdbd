"""The Debian package, installed over a copy of this system, and the release workflow."""

import configparser
import re

from harness import DEPLOY, Container, Site, run, seccomp_profile

# It runs as root in the copy. The unit's own command starts the node, with the unit's user.
AS_INSTALLED = """
cd /var/lib/ringraft
systemd-analyze verify ringraft.service ringraft-backup.service ringraft-backup.timer 2>&1 | tee /run/complaints
! grep ringraft /run/complaints || exit 1
systemd-analyze security --offline=true --threshold=20 ringraft.service | tail -1
man -w ringraft-member-remove
bash -c '. /usr/share/bash-completion/completions/ringraft; complete -p ringraft'
as_user="setpriv --reuid ringraft --regid ringraft --init-groups"
(cd /var/backups/ringraft && $as_user ringraft demo --seconds 4)
$as_user {start} &
ringraft status --wait 1m
. /etc/ringraft/backup.env
KEEP=2
for day in 01 02; do mkdir /var/backups/ringraft/backup-2000-01-${{day}}T00.00.00.000Z; done
$as_user {backup}
set -- /var/backups/ringraft/*
[ $# = 2 ] && [ -e "$2/backup.toml" ] || exit 1
kill $! && wait $!
dpkg --purge ringraft
[ -e /var/lib/ringraft/node.toml ] && ! [ -e /usr/bin/ringraft ]
"""


def unit(name: str) -> configparser.SectionProxy:
    parser = configparser.ConfigParser(interpolation=None)
    parser.read(DEPLOY / "debian" / name)
    return parser["Service"]


def system_calls(word: str) -> set[str]:
    """The calls that a word of SystemCallFilter= stands for."""
    if not word.startswith("@"):
        return {word}
    members = re.findall(r"^ +([@\w-]+)$", run("systemd-analyze", "syscall-filter", word), re.MULTILINE)
    return set().union(*map(system_calls, members))


def check(site: Site) -> None:
    [package] = site.dist.glob("*.deb")
    print(run("lintian", "--allow-root", "--fail-on", "error,warning", package), end="")
    run("actionlint", *(DEPLOY.parents[1] / ".github/workflows").iterdir())
    [archive] = site.dist.glob("*.tar.gz")
    assert "/usr/bin/ringraft\n" in run("tar", "-tf", archive)

    copies = ""
    for top in ("etc", "usr", "var"):
        for layer in ("upper", "scratch"):
            (site.folder / layer / top).mkdir(parents=True)
        copies += f"mount -t overlay overlay -o lowerdir=/{top},upperdir={site.folder}/upper/{top},workdir={site.folder}/scratch/{top} /{top}\n"
    service = unit("ringraft.service")
    script = AS_INSTALLED.format(start=service["ExecStart"], backup=unit("ringraft-backup.service")["ExecStart"])
    install = f"dpkg --path-include='/usr/share/*' -i {package}"
    print(run("unshare", "--mount", "bash", "-ec", f"{copies}{install}\n{script}", env={"PATH": "/usr/sbin:/usr/bin"}), end="")

    # No systemd runs here, so a container applies the unit's filter. A call outside it ends the process.
    allowed = set().union(*map(system_calls, service["SystemCallFilter"].split()))
    profile = {"defaultAction": "SCMP_ACT_KILL_PROCESS", "syscalls": [{"action": "SCMP_ACT_ALLOW", "names": sorted(allowed)}]}
    demo, data = ["ringraft", "demo", "--seconds", "4"], {"/var/lib/ringraft": site.volume("demo")}
    for profile in (profile, seccomp_profile()):
        assert "every acknowledged write is still there" in Container(site, demo, {}, data, profile).start().finish()
    profile["syscalls"][0]["names"].remove("io_uring_setup")
    assert "FAILED   io_uring" in Container(site, ["ringraft", "doctor"], {}, data, profile).start().finish(1)
