//! The memory of each user's queries in this process, as a broker and as a server together.

use cluster_auth::Requester;
use cluster_types::sync::lock;
use shard::memory::MemoryGroup;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, Weak};

type Groups = HashMap<Arc<str>, Weak<MemoryGroup>>;

static GROUPS: LazyLock<Mutex<Groups>> = LazyLock::new(Mutex::default);

/// The group, with the user's limit.
pub fn group_of(user: &Requester) -> Arc<MemoryGroup> {
    let mut groups = lock(&GROUPS);
    let group = groups.get(&user.account).and_then(Weak::upgrade).unwrap_or_else(|| {
        if groups.len() == groups.capacity() {
            groups.retain(|_, group| group.strong_count() > 0);
        }
        let group = MemoryGroup::unlimited();
        groups.insert(user.account.clone(), Arc::downgrade(&group));
        group
    });
    group.set_limit(user.memory_bytes);
    group
}
