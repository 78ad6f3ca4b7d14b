import errno
from pathlib import Path

from ansible_collections.gamay.cluster.plugins.module_utils import files, interrupts
from ansible_collections.gamay.cluster.plugins.modules import kernel_settings
from module_case import ModuleCase


class Values(ModuleCase):
    def setUp(self):
        super().setUp()
        self.redirect(kernel_settings, "SYSCTL_FILE", "SYSFS_FILE", "INTERRUPTS_SCRIPT", "INTERRUPTS_UNIT")

    def test_a_wrong_choice_is_found_without_writing(self):
        path = str(self.file("enabled", "always [madvise] never\n"))
        self.call(kernel_settings, sysfs={path: "madvice"}, check=True, fails_with="are always, madvise, never")

    def test_a_refused_value_undoes_the_others(self):
        def set_kernel_value(path, value):
            if value == "999":
                raise OSError(errno.EINVAL, "Invalid argument")
            Path(path).write_text(value)

        self.patch(files, set_kernel_value=set_kernel_value)
        first, second = self.file("a", "1"), self.file("b", "1")
        self.call(kernel_settings, sysfs={str(first): 2, str(second): 999}, fails_with="to 999: Invalid argument")
        assert first.read_text() == "1" and not kernel_settings.SYSFS_FILE.exists()


class Interrupts(ModuleCase):
    def test_a_bond_uses_whole_cores_next_to_each_card(self):
        self.file("sys/devices/system/cpu/online", "0-7\n")
        for cpu in range(8):
            self.file(f"sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list", f"{cpu & 6}-{cpu | 1}\n")
        for card, device, cpus, numbers in (("a", "a", "0-3", [8, 9, 10, 11]), ("b", "b/virtio0", "4-9", [20, 21])):
            self.file(f"pci/{card}/local_cpulist", cpus)
            self.file(f"pci/{card}/msi_irqs/99")
            for number in numbers:
                self.file(f"pci/{card}/msi_irqs/{number}")
                self.file(f"proc/irq/{number}/smp_affinity_list", "0-7")
            lower = self.file(f"sys/class/net/bond0/lower_{card}/mtu").parent
            (lower / "device").symlink_to(self.file(f"pci/{device}/vendor").parent)
        assert interrupts.spread(interrupts.affinities("bond0", self.folder)) == []
        found = {int(path.parent.name): int(path.read_text()) for path in self.folder.glob("proc/irq/*/*")}
        assert found == {8: 0, 9: 2, 10: 1, 11: 3, 20: 4, 21: 6}, found
