//! Compile-time check that `horolog::wheel` still has its released public API.

use horolog::wheel::*;

structs! {
    Slot { due: u64, key: u64 }
}

functions! {
    Wheel::new(u64) -> Wheel;
    Wheel::hand(&Wheel) -> u64;
    Wheel::insert(&mut Wheel, u64, u64);
    Wheel::cancelled(&mut Wheel, usize);
    Wheel::wants_sweep(&Wheel) -> bool;
    Wheel::next_due(&Wheel) -> Option<u64>;
    Wheel::expire(&mut Wheel, u64, usize, &mut Vec<Slot>) -> bool;
    Wheel::len(&Wheel) -> usize;
    Wheel::is_empty(&Wheel) -> bool;
    Wheel::memory(&Wheel) -> usize;
}
