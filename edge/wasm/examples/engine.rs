//! Times wasmi alone, for `tests/filters/engines.py`: `engine MODULE REQUESTS` prints the seconds to compile and to run.
#![allow(clippy::print_stdout, reason = "a command")]

use std::time::Instant;
use wasmi::{CompilationMode, Config, Engine, Error, Func, Instance, Module, Store};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |index| std::env::args().nth(index).ok_or("usage: engine MODULE REQUESTS");
    let (bytes, requests) = (std::fs::read(argument(1)?)?, argument(2)?.parse()?);
    let engine = Engine::new(Config::default().consume_fuel(true).compilation_mode(CompilationMode::Eager));
    let started = Instant::now();
    let module = Module::new(&engine, bytes)?;
    let compiled = started.elapsed();
    let mut store = Store::new(&engine, ());
    store.set_fuel(u64::MAX)?;
    let signatures = module.imports().filter_map(|import| import.ty().func().cloned());
    let mut stubs: Vec<_> =
        signatures.map(|ty| Func::new(&mut store, ty, |_, _, _| Err(Error::new("a stub"))).into()).collect();
    let host = Instance::new(&mut store, &module, &stubs)?;
    for (import, stub) in module.imports().zip(&mut stubs) {
        if matches!(import.name(), "proxy_get_header_map_value" | "proxy_replace_header_map_value") {
            *stub = host.get_export(&store, "host_call").ok_or("the module has no `host_call`")?;
        }
    }
    let run = Instance::new(&mut store, &module, &stubs)?.get_typed_func::<u32, ()>(&store, "run")?;
    let started = Instant::now();
    run.call(&mut store, requests)?;
    println!("{} {}", compiled.as_secs_f64(), started.elapsed().as_secs_f64());
    Ok(())
}
