mod cluster;
mod crash;
mod damage;
#[allow(dead_code)]
#[path = "../../../catalog/tests/it/faulty_disk.rs"]
mod faulty_disk;
mod formats;
mod group;
mod snapshots;
mod support;
