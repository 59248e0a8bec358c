"""A real container engine: podman with runc, in a private store and in the check's own namespaces."""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from resource import RLIMIT_NOFILE, getrlimit

from tools import DEPLOY, attempt, run, succeeded, wait_while

IMAGE = "localhost/duolog:local"
DEBIAN_SUITE = "trixie"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "duolog/deploy-check"
DOWNLOAD_SECONDS_MAX = 1800
# podman writes to these whatever its store is.
SHARED_DIRECTORIES = ["/dev/shm", "/run/containers", "/run/libpod", "/run/runc", "/var/lib/containers"]


def keep_network():
    """Lets `online` work after this process has replaced itself with one in new namespaces."""
    descriptor = os.open("/proc/self/ns/net", os.O_RDONLY)
    os.set_inheritable(descriptor, True)
    os.environ["MACHINE_NETWORK"] = f"/proc/1/fd/{descriptor}"


def online(*command, **options):
    """Runs a download in the machine's network. The check's own network has no route out."""
    return run("nsenter", f"--net={os.environ['MACHINE_NETWORK']}", *command, timeout=DOWNLOAD_SECONDS_MAX, **options)


def debian_root():
    """A tar file with a minimal Debian. It is made once."""
    file = CACHE / f"roots/{DEBIAN_SUITE}.tar"
    if not file.exists():
        print(f"  making {file} with debootstrap")
        file.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=file.parent) as work:
            online("debootstrap", "--force-check-gpg", "--variant=minbase", DEBIAN_SUITE, f"{work}/root")
            omitted = ["var/cache/apt", "var/lib/apt/lists/*", "usr/share/locale", "usr/share/man"]
            run("tar", "-C", f"{work}/root", *(f"--exclude=./{path}" for path in omitted), "-cf", f"{work}/root.tar", ".")
            os.rename(f"{work}/root.tar", file)
    return file


class Podman:
    """An empty engine. Only one can exist at a time. `environment` points podman and Docker's clients to it."""

    def __init__(self):
        # podman limits the length of this path.
        self.directory = home = Path(tempfile.mkdtemp(prefix="duolog-podman-", dir="/var/tmp"))
        for shared in SHARED_DIRECTORIES:
            os.makedirs(shared, exist_ok=True)
            run("mount", "-t", "tmpfs", "tmpfs", shared)
        # podman's default limits may exceed those of the machine.
        files = getrlimit(RLIMIT_NOFILE)[1]
        (home / "containers.conf").write_text(
            f'[containers]\ndefault_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]\nlog_driver = "k8s-file"\n'
            # A copy of /etc/hosts would hide the new address of a restarted pod.
            'base_hosts_file = "none"\n'
            '[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\n'
            f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{home}/networks"\n'
        )
        (home / "storage.conf").write_text(f'[storage]\ndriver = "overlay"\ngraphroot = "{home}/store"\nrunroot = "{home}/run"\n')
        self.docker_host = f"unix://{home}/api.sock"
        self.environment = os.environ | {
            "CONTAINERS_CONF": f"{home}/containers.conf",
            "CONTAINERS_STORAGE_CONF": f"{home}/storage.conf",
            "DOCKER_HOST": self.docker_host,
            # The machine's systemd cannot reach these containers, so the checks call `podman healthcheck run`.
            "DISABLE_HC_SYSTEMD": "true",
        }
        self.run("images")
        with (home / "service.log").open("w") as log:
            command = ["podman", "system", "service", "--time=0", self.docker_host]
            self.service = subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_while(lambda: "" if (home / "api.sock").exists() else f"podman does not serve its API: see {log.name}")

    def attempt(self, *arguments, **options):
        return attempt("podman", *arguments, env=self.environment, **options)

    def run(self, *arguments, **options):
        return succeeded(self.attempt(*arguments, **options))

    def base(self, reference=None):
        """Pulls an image, or imports the Debian of debootstrap. Returns its name in the store."""
        if reference:
            return online("podman", "pull", "--quiet", reference, env=self.environment).split()[-1]
        name = f"localhost/debootstrap:{DEBIAN_SUITE}"
        if self.attempt("image", "exists", name).returncode:
            path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
            self.run("import", "--change", path, debian_root(), name, timeout=600)
        return name

    def build(self, programs, base=None, *more_options, **arguments):
        """Builds deploy/Dockerfile as IMAGE. The directory `programs` replaces the stage that compiles."""
        arguments |= {"BASE_IMAGE": self.base(base)}
        # The OCI format has no health check.
        options = ["--format=docker", "--network=host", "--pull-never", "--layers=false", "--tag", IMAGE, *more_options]
        options.append(f"--build-context=programs={programs}")
        options += [f"--build-arg={name}={value}" for name, value in arguments.items()]
        online("podman", "build", *options, "--file", DEPLOY / "Dockerfile", programs, env=self.environment)
        return IMAGE

    def build_from_programs(self, binary, runner):
        """Builds IMAGE from a `duolog` and a `duolog-chaos` of any profile."""
        programs = self.directory / "programs"
        for name in ["bin", "lib/duolog", "share", "etc/ssl/certs"]:
            (programs / name).mkdir(parents=True)
        for name, program in [("duolog", binary), ("duolog-chaos", runner)]:
            run("patchelf", "--force-rpath", "--set-rpath", "$ORIGIN/../lib/duolog", shutil.copy(program, programs / "bin" / name))
            for library in re.findall(r"=> (/(?!lib|usr/lib).*) \(", run("ldd", program)):
                shutil.copy(library, programs / "lib/duolog")
        # The machine's certificates save a download.
        shutil.copy("/etc/ssl/certs/ca-certificates.crt", programs / "etc/ssl/certs")
        return self.build(programs, None, f"--build-context=certificates={programs}")

    def build_on_debian(self, name, file):
        """Builds a Dockerfile that installs Debian's packages. Returns the image's name."""
        image = f"localhost/{name}:local"
        options = ["--network=host", "--pull-never", "--layers=false", f"--build-arg=BASE_IMAGE={self.base()}", "--tag", image]
        online("podman", "build", *options, "--file", file, file.parent, env=self.environment)
        return image

    def clear(self):
        """Removes all but the images."""
        self.run("pod", "rm", "--all", "--force", "--time=0")
        self.run("rm", "--all", "--force", "--time=0")
        self.run("volume", "rm", "--all")
        self.run("network", "prune", "--force")

    def close(self):
        try:
            self.clear()
        finally:
            self.service.kill()
            self.service.wait()
            attempt("umount", "--lazy", self.directory / "store/overlay", *SHARED_DIRECTORIES)
            shutil.rmtree(self.directory, ignore_errors=True)
