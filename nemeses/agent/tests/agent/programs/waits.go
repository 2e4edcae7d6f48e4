// Waits for 50 ms in one way after another, and prints its monotonic clock before and after each, in ns.
package main

import (
	"fmt"
	"time"
)

func main() {
	start := time.Now()
	for round := 0; ; round++ {
		before := time.Since(start)
		if round%2 == 0 {
			time.Sleep(50 * time.Millisecond)
		} else {
			<-time.After(50 * time.Millisecond)
		}
		fmt.Println(before.Nanoseconds(), time.Since(start).Nanoseconds())
	}
}
