//! Ends a build for another system with one sentence. After `compile_error!`, the compiler would add dozens of errors.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!("cargo::error=hasp needs Linux; on macOS and Windows, install it in a Linux container");
    }
}
