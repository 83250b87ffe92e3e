"""Changes the files of a directory as a seed decides, and prints the errors: DIRECTORY SEED."""

import os
import random
import sys
import zipfile

NAMES = ["a", "b", "c", "d/a", "d/b"]
draw = random.Random(int(sys.argv[2]))


def write(name: str) -> None:
    """Overlaps writes and truncations through two descriptors."""
    first = os.open(name, os.O_WRONLY | os.O_CREAT, draw.randrange(0o1000) | 0o600)
    second = os.open(name, os.O_WRONLY)
    for _ in range(8):
        descriptor = draw.choice([first, second])
        os.pwrite(descriptor, draw.randbytes(draw.randrange(70_000)), draw.randrange(50_000))
        if draw.random() < 0.2:
            os.ftruncate(descriptor, draw.randrange(100_000))
    if draw.random() < 0.5:
        os.utime(first, (1, draw.randrange(1_000_000)))
    os.close(first)
    os.close(second)


def append(name: str) -> None:
    with open(name, "ab") as file:
        file.write(draw.randbytes(100))


def archive(name: str) -> None:
    """Package zipfile rewrites the header of each member after its data."""
    members = {f"member{n}": draw.randbytes(draw.randrange(50_000)) for n in range(10)}
    with zipfile.ZipFile(name, "w") as file:
        for member, data in members.items():
            file.writestr(zipfile.ZipInfo(member), data)
    with zipfile.ZipFile(name) as file:
        assert {member: file.read(member) for member in members} == members, name


CHANGES = [
    write,
    write,
    append,
    lambda name: os.truncate(name, draw.randrange(100_000)),
    lambda name: os.rename(name, draw.choice(NAMES)),
    lambda name: os.link(name, f"hard{draw.random()}"),
    lambda name: os.symlink(name, f"soft{draw.random()}"),
    lambda name: os.utime(name, (1, draw.randrange(1_000_000))),
    lambda name: os.chmod(name, draw.randrange(0o1000) | 0o600),
    lambda name: os.mkdir(f"dir{draw.random()}", draw.randrange(0o1000) | 0o700),
    os.remove,
]

os.chdir(sys.argv[1])
os.mkdir("d", 0o700)
for step in range(120):
    try:
        draw.choice(CHANGES)(draw.choice(NAMES))
    except FileNotFoundError as error:
        print(step, error)
for number in range(5):
    archive(f"{number}.zip")
