//! The functions of libc that this library overrides.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::mem;
use core::ptr;
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
    fn dlvsym(handle: *mut c_void, name: *const c_char, version: *const c_char) -> *mut c_void;
}

const ENOSYS: c_int = 38;

/// An overridden function of libc, looked up by name in the libraries after this one.
pub(crate) struct Original {
    name: &'static CStr,
    address: AtomicPtr<c_void>,
}

impl Original {
    pub(crate) const fn named(name: &'static CStr) -> Self {
        Self { name, address: AtomicPtr::new(ptr::null_mut()) }
    }

    /// Looks the function up. The library does this before `main`, because dlsym(3) must not be called in a signal
    /// handler.
    pub(crate) fn find(&self) -> *mut c_void {
        let next = usize::MAX as *mut c_void; // RTLD_NEXT
        // On x86_64 the functions of condition variables exist twice. The older ones use a smaller layout.
        // SAFETY: both strings end with a NUL.
        let mut found = unsafe { dlvsym(next, self.name.as_ptr(), c"GLIBC_2.3.2".as_ptr()) };
        if found.is_null() {
            found = unsafe { dlsym(next, self.name.as_ptr()) };
        }
        self.address.store(found, Relaxed);
        found
    }

    /// Calls the function. It may have fewer than four parameters, because it does not read the registers of the
    /// others.
    ///
    /// # Safety
    ///
    /// The function must take at most four parameters, only integers of up to 64 bits and pointers, and return an
    /// `int`.
    pub(crate) unsafe fn call(&self, arguments: [usize; 4]) -> c_int {
        let mut address = self.address.load(Relaxed);
        if address.is_null() {
            address = self.find();
        }
        if address.is_null() {
            // This libc has no such function, so a correct program does not call it.
            return ENOSYS;
        }
        // SAFETY: in the C calling convention of both processors, each of the first arguments is in a register of its
        // own.
        let function: extern "C" fn(usize, usize, usize, usize) -> c_int = unsafe { mem::transmute(address) };
        let [a, b, c, d] = arguments;
        function(a, b, c, d)
    }
}
