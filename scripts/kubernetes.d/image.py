"""Build a container image without Docker. Usage: image.py NAME OUT.

The image contains a shell and mount points for the host's files. See scripts/kubernetes.
"""

import hashlib
import io
import json
import sys
import tarfile

#: On Debian, these are symlinks into /usr, which is mounted from the host.
LINKS = {"bin": "usr/bin", "sbin": "usr/sbin", "lib": "usr/lib", "lib64": "usr/lib64"}
DIRECTORIES = ("usr", "etc", "tmp", "root", "proc", "sys", "dev", "opt", "var")


def add(archive: tarfile.TarFile, name: str, data: bytes = b"", **attributes: object) -> None:
    """Add a member with the specified content and `TarInfo` attributes to a tar archive."""
    member = tarfile.TarInfo(name)
    member.size = len(data)
    for key, value in attributes.items():
        setattr(member, key, value)
    archive.addfile(member, io.BytesIO(data))


def main() -> None:
    """Write the image."""
    name, path = sys.argv[1:]
    with open("/bin/busybox", "rb") as file:
        busybox = file.read()
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        for directory in DIRECTORIES:
            add(
                archive,
                directory,
                type=tarfile.DIRTYPE,
                mode=0o1777 if directory == "tmp" else 0o755,
            )
        for link, target in LINKS.items():
            add(archive, link, type=tarfile.SYMTYPE, linkname=target)
        add(archive, "busybox", busybox, mode=0o755)
    digest = hashlib.sha256(layer.getvalue()).hexdigest()
    configuration = json.dumps(
        {
            "architecture": "amd64",
            "os": "linux",
            "config": {"Entrypoint": ["/busybox", "sleep", "2147483647"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
        }
    ).encode()
    config_name = f"{hashlib.sha256(configuration).hexdigest()}.json"
    manifest = [{"Config": config_name, "RepoTags": [name], "Layers": ["layer.tar"]}]
    with tarfile.open(path, "w") as image:
        add(image, "layer.tar", layer.getvalue())
        add(image, config_name, configuration)
        add(image, "manifest.json", json.dumps(manifest).encode())


if __name__ == "__main__":
    main()
