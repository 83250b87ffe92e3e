// Package bench has the command bench. The measurements themselves are in cmd/internal/bench.
package bench
