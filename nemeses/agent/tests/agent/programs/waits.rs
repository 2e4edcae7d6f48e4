// Waits for 50 ms in one way after another, and prints its monotonic clock before and after each, in ns.
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

fn main() {
    let start = Instant::now();
    let wait = Duration::from_millis(50);
    let mutex = Mutex::new(());
    for round in 0_u64.. {
        let before = start.elapsed();
        if round % 2 == 0 {
            std::thread::sleep(wait);
        } else {
            while !Condvar::new().wait_timeout(mutex.lock().unwrap(), wait).unwrap().1.timed_out() {}
        }
        println!("{} {}", before.as_nanos(), start.elapsed().as_nanos());
    }
}
