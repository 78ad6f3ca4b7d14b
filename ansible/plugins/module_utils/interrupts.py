"""Spreads the interrupts of a network interface over the cores next to its card.

Interrupt numbers change between boots, so this file is also installed as a script that runs before the node starts.
Usage: gamay-interrupts INTERFACE
"""

import sys
from pathlib import Path


def read_cpus(path: Path) -> list[int]:
    ranges = [part.split("-") for part in path.read_text().strip().split(",") if part]
    return [cpu for bounds in ranges for cpu in range(int(bounds[0]), int(bounds[-1]) + 1)]


def cards(interface: Path) -> set[Path]:
    """The PCI devices of an interface, also below a bond, bridge or VLAN."""
    found = {card for lower in interface.glob("lower_*") for card in cards(lower)}
    if (interface / "device").exists():
        device = (interface / "device").resolve()
        # A virtio device is a child of the PCI device.
        found.update([path for path in (device, device.parent) if (path / "msi_irqs").is_dir()][:1])
    return found


def local_cpus(card: Path, root: Path) -> list[int]:
    """The CPUs of the card's NUMA node: one of each core, and then their siblings."""
    system = root / "sys/devices/system/cpu"
    online = read_cpus(system / "online")
    local = [cpu for cpu in read_cpus(card / "local_cpulist") if cpu in online] or online
    return sorted(local, key=lambda cpu: read_cpus(system / f"cpu{cpu}/topology/thread_siblings_list").index(cpu))


def affinities(interface: str, root: Path = Path("/")) -> dict[str, str]:
    """The CPU for each interrupt, by the path of its setting."""
    plan: dict[str, str] = {}
    for card in sorted(cards(root / "sys/class/net" / interface)):
        cpus = local_cpus(card, root)
        for number in sorted(int(entry.name) for entry in (card / "msi_irqs").iterdir()):
            path = root / f"proc/irq/{number}/smp_affinity_list"
            if path.exists():
                plan[str(path)] = str(cpus[len(plan) % len(cpus)])
    return plan


def spread(plan: dict[str, str]) -> list[str]:
    """Returns the refusals. The kernel places the interrupts of some drivers itself."""
    refusals = []
    for path, cpu in plan.items():
        try:
            Path(path).write_text(cpu)
        except OSError as error:
            refusals.append(f"{path} was left as it is: {error.strerror}")
    return refusals


if __name__ == "__main__":
    for refusal in spread(affinities(sys.argv[1])):
        print(refusal, file=sys.stderr)
