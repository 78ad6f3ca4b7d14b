//! Faults of mapped files: a read of a file that was cut, or whose disk fails, is an error of the query, not the end of the
//! process (I-8, E-18).
//!
//! The kernel raises SIGBUS in the thread that touches such a page. The handler here puts zeros in its place and marks the
//! mapping; the read goes on, and whoever used the mapping asks [`Watched::fault`] before it believes what it read. Faults
//! anywhere else go to the handler that was there before.
//!
//! A handler may interrupt a thread anywhere, so it takes no lock and allocates nothing: it walks a list whose entries are
//! used again but never freed, and changes atomics.

use std::io;
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize, Ordering};

/// A mapping that the handler knows.
struct Entry {
    taken: AtomicBool,
    /// Address of the first byte; 0 while the entry is not in use.
    start: AtomicUsize,
    len: AtomicUsize,
    /// One more than the offset of the first fault; 0 for none.
    fault: AtomicUsize,
    next: *const Entry,
}

// SAFETY: `next` is written before the entry is shared and never changes; it points to an entry that is never freed.
unsafe impl Sync for Entry {}

static ENTRIES: AtomicPtr<Entry> = AtomicPtr::new(ptr::null_mut());
static BEFORE: OnceLock<Before> = OnceLock::new();

/// What the handler needs to know.
struct Before {
    action: libc::sigaction,
    page: usize,
}

fn entries() -> impl Iterator<Item = &'static Entry> {
    let mut next: *const Entry = ENTRIES.load(Ordering::Acquire);
    std::iter::from_fn(move || {
        // SAFETY: null, or an entry that was leaked by `watch`, complete before it was put into the list.
        let entry = unsafe { next.as_ref() }?;
        next = entry.next;
        Some(entry)
    })
}

/// While this lives, a fault inside of a mapping is noted and survived.
pub(crate) struct Watched(&'static Entry);

impl std::fmt::Debug for Watched {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Watched").field(&self.fault()).finish()
    }
}

impl Watched {
    /// Watches a private or shared read-only mapping that outlives the returned value.
    pub fn new(mapping: &[u8]) -> io::Result<Watched> {
        install()?;
        let free = entries().find(|entry| !entry.taken.swap(true, Ordering::Acquire));
        let entry = free.unwrap_or_else(|| {
            let mut head = ENTRIES.load(Ordering::Acquire);
            let entry = Box::leak(Box::new(Entry {
                taken: AtomicBool::new(true),
                start: AtomicUsize::new(0),
                len: AtomicUsize::new(0),
                fault: AtomicUsize::new(0),
                next: head,
            }));
            while let Err(other) = ENTRIES.compare_exchange(head, entry, Ordering::AcqRel, Ordering::Acquire) {
                head = other;
                entry.next = head;
            }
            entry
        });
        entry.fault.store(0, Ordering::Relaxed);
        entry.len.store(mapping.len(), Ordering::Relaxed);
        entry.start.store(mapping.as_ptr().addr(), Ordering::Release);
        Ok(Watched(entry))
    }

    /// Offset of the first page that could not be read.
    pub fn fault(&self) -> Option<usize> {
        self.0.fault.load(Ordering::Acquire).checked_sub(1)
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.0.start.store(0, Ordering::Release);
        self.0.taken.store(false, Ordering::Release);
    }
}

/// Takes SIGBUS over, once.
fn install() -> io::Result<()> {
    static INSTALLED: OnceLock<Option<i32>> = OnceLock::new();
    let failed = INSTALLED.get_or_init(|| {
        let mut previous = MaybeUninit::<libc::sigaction>::zeroed();
        // SAFETY: a null action only asks for the present one, which is written to a struct of the right type.
        if unsafe { libc::sigaction(libc::SIGBUS, ptr::null(), previous.as_mut_ptr()) } != 0 {
            return io::Error::last_os_error().raw_os_error();
        }
        // SAFETY: written by the call above, and all zeros is a valid value anyway; asking for the size of a page has no effect.
        let (action, page) = unsafe { (previous.assume_init(), libc::sysconf(libc::_SC_PAGESIZE) as usize) };
        let _ = BEFORE.set(Before { action, page });
        // SAFETY: all zeros is a valid `sigaction`: no flags and an empty mask.
        let mut action = unsafe { MaybeUninit::<libc::sigaction>::zeroed().assume_init() };
        action.sa_sigaction = handle as *const () as usize;
        // On the alternate stack, where the standard library looks at faults of a stack that is full.
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        // SAFETY: the handler has the signature that SA_SIGINFO asks for and does only what a handler may.
        if unsafe { libc::sigaction(libc::SIGBUS, &action, ptr::null_mut()) } != 0 {
            return io::Error::last_os_error().raw_os_error();
        }
        None
    });
    failed.map_or(Ok(()), |code| Err(io::Error::from_raw_os_error(code)))
}

extern "C" fn handle(signal: i32, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: the kernel gives a valid `info`, which for SIGBUS has an address.
    let address = unsafe { (*info).si_addr() }.addr();
    if !replace(address) {
        pass_on(signal, info, context);
    }
}

/// Puts zeros from the page of `address` to the end of its mapping, if that is one of ours.
fn replace(address: usize) -> bool {
    let found = entries().find_map(|entry| {
        let (start, len) = (entry.start.load(Ordering::Acquire), entry.len.load(Ordering::Relaxed));
        (start != 0 && (start..start.saturating_add(len)).contains(&address)).then_some((entry, start, len))
    });
    let (Some((entry, start, len)), Some(before)) = (found, BEFORE.get()) else { return false };
    let from = address / before.page * before.page;
    // Recorded before the zeros appear, so that no other thread takes them for data. The first fault is kept.
    let _ = entry.fault.compare_exchange(0, from - start + 1, Ordering::AcqRel, Ordering::Relaxed);
    // SAFETY: points to this thread's own errno, which must be as it was when a handler returns.
    let errno = unsafe { &mut *libc::__errno_location() };
    let saved = *errno;
    // SAFETY: the range lies inside of a registered mapping, which lives as long as its entry has a start, and is only ever
    // read. Its readers see zeros from here on, in place of memory that they cannot read at all.
    let zeros = unsafe {
        libc::mmap(
            ptr::without_provenance_mut(from),
            start + len - from,
            libc::PROT_READ,
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED | libc::MAP_NORESERVE,
            -1,
            0,
        )
    };
    *errno = saved;
    zeros != libc::MAP_FAILED
}

/// What would have happened without this file.
fn pass_on(signal: i32, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    let Some(Before { action: previous, .. }) = BEFORE.get() else { return };
    match previous.sa_sigaction {
        libc::SIG_DFL | libc::SIG_IGN => {
            // SAFETY: restores the action that was there; the access that faulted runs again and ends the process.
            unsafe { libc::sigaction(signal, previous, ptr::null_mut()) };
        }
        handler if previous.sa_flags & libc::SA_SIGINFO != 0 => {
            // SAFETY: SA_SIGINFO says that the address is of a function with this signature.
            let handler: extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::c_void) =
                unsafe { std::mem::transmute(ptr::with_exposed_provenance::<()>(handler)) };
            handler(signal, info, context);
        }
        handler => {
            // SAFETY: without SA_SIGINFO the address is of a function that takes the signal alone.
            let handler: extern "C" fn(i32) =
                unsafe { std::mem::transmute(ptr::with_exposed_provenance::<()>(handler)) };
            handler(signal);
        }
    }
}
