//! Fails the build if simulations are requested without `--cfg madsim`. Otherwise the tests would be compiled out, and
//! the test run would pass without running them.

fn main() {
    println!("cargo::rustc-check-cfg=cfg(tokio_unstable)");
    println!("cargo::rerun-if-env-changed=PROCESS_HUB_SIM");
    println!("cargo::rerun-if-env-changed=CARGO_CFG_MADSIM");

    let wanted = std::env::var_os("PROCESS_HUB_SIM").is_some_and(|wanted| wanted != "0");
    if wanted && std::env::var_os("CARGO_CFG_MADSIM").is_none() {
        println!(
            "cargo::error=a simulation needs `--cfg madsim` among the compiler's flags: RUSTFLAGS replaces all other \
             flags, so unset it or add the flag to it. Any `[target]` flags replace `build.rustflags`, so use \
             `target.'cfg(all())'.rustflags`"
        );
    }
}
