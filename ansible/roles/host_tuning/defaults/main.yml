---
host_tuning_interrupts: false
host_tuning_sysctl:
  kernel.io_uring_disabled: 0
  # Gamay binds memory to NUMA nodes itself.
  kernel.numa_balancing: 0
  # The socket buffers that QUIC requests.
  net.core.rmem_max: 8388608
  net.core.wmem_max: 8388608
  net.core.somaxconn: 4096
  vm.max_map_count: 1048576
  vm.swappiness: 1
  vm.zone_reclaim_mode: 0
host_tuning_sysfs:
  /sys/kernel/mm/transparent_hugepage/enabled: madvise
  /sys/devices/system/cpu/cpufreq/policy*/scaling_governor: performance
  /sys/block/nvme*/queue/scheduler: none
