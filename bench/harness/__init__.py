"""What all benchmarks share: options, programs, the launcher, loads, and turns."""
