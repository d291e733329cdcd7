//! The library that a lab preloads into its processes (ld.so(8), LD_PRELOAD) to move their clocks.
//!
//! `build.rs` compiles it with rustc alone. It has no standard library, because std calls the functions that this
//! library overrides. It allocates nothing and takes no lock, because clock_gettime(2) may be called in a signal
//! handler.
//!
//! It overrides three kinds of functions: those that read a clock, those that wait until a time of a clock, and
//! syscall(2), which the standard library of Rust uses to wait. Waits for a *length* of time need no conversion.

#![no_std]

mod kernel;
mod layout;
mod original;
mod time;
mod waits;

use core::ffi::{c_char, c_int, c_long, c_void};
use core::panic::PanicInfo;

use kernel::Timespec;
use time::REALTIME;

#[link(name = "c")]
#[link(name = "dl")]
unsafe extern "C" {
    fn abort() -> !;
    fn _exit(code: c_int) -> !;
    fn write(file: c_int, bytes: *const u8, length: usize) -> isize;
}

/// ld.so calls this function when it has loaded the library.
#[used]
#[unsafe(link_section = ".init_array")]
static BEGIN: extern "C" fn(c_int, *const *const c_char, *const *const c_char) = begin;

extern "C" fn begin(_: c_int, _: *const *const c_char, environment: *const *const c_char) {
    waits::prepare();
    // SAFETY: libc passes its environment to the functions of `.init_array`.
    if let Err(message) = unsafe { time::map(environment) } {
        // With unmoved clocks the process would lead to a wrong verdict, so it ends here.
        // SAFETY: the pointer and the length are those of one string.
        unsafe {
            write(2, message.as_ptr(), message.len());
            _exit(127)
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, now: *mut Timespec) -> c_int {
    match kernel::clock_gettime(clock) {
        Ok(real) => {
            // SAFETY: the caller gives a timespec to write to.
            unsafe { now.write(real.plus(time::offset(clock))) };
            0
        }
        Err(error) => kernel::with_errno(error) as c_int,
    }
}

#[repr(C)]
struct Timeval {
    seconds: i64,
    microseconds: i64,
}

/// The time zone is obsolete (gettimeofday(2)), so it is not written.
#[unsafe(no_mangle)]
unsafe extern "C" fn gettimeofday(now: *mut Timeval, _zone: *mut c_void) -> c_int {
    if !now.is_null() {
        let wall = wall();
        // SAFETY: the caller gives a timeval to write to.
        unsafe { now.write(Timeval { seconds: wall.seconds, microseconds: wall.nanoseconds / 1000 }) };
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn time(now: *mut i64) -> i64 {
    let seconds = wall().seconds;
    if !now.is_null() {
        // SAFETY: the caller gives a time_t to write to.
        unsafe { now.write(seconds) };
    }
    seconds
}

fn wall() -> Timespec {
    // Every kernel has this clock.
    kernel::clock_gettime(REALTIME).unwrap_or(Timespec { seconds: 0, nanoseconds: 0 }).plus(time::offset(REALTIME))
}

/// syscall(2) takes as many arguments as the call needs. In the C calling convention of both processors a missing
/// argument is read as an arbitrary value, which the kernel ignores.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    let mut arguments = [a, b, c, d, e, f];
    // SAFETY: the caller is responsible for the arguments, and the time lives until the call has returned.
    unsafe {
        let until = waits::futex_deadline(number, &arguments);
        if let Some(until) = &until {
            arguments[3] = &raw const *until as c_long;
        }
        kernel::with_errno(kernel::call(number, arguments))
    }
}

#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    // SAFETY: abort(3) may be called from anywhere.
    unsafe { abort() }
}
