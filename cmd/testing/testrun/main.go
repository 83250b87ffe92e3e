// Testrun supports "make test" and "make test-bare".
//
//	testrun report FILE     prints the output of "go test -json" as plain "go test" does, and
//	                        appends the skipped tests to FILE
//	testrun guarded DIR...  prints the arguments of "go test" that select the tests that can skip
//	testrun bulk DIR...     prints those that select the tests that package bulk marks
//	testrun long DIR...     prints those that select the tests that depend on MUSTER_LONG
package main

import (
	"errors"
	"fmt"
	"os"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "report":
		skips, err := os.OpenFile(args[1], os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		if err != nil {
			return err
		}
		return errors.Join(report(os.Stdin, os.Stdout, skips), skips.Close())
	case len(args) >= 2 && args[0] == "guarded":
		return printSelection(os.Stdout, args[1:], guards)
	case len(args) >= 2 && args[0] == "bulk":
		return printSelection(os.Stdout, args[1:], bulkMarks)
	case len(args) >= 2 && args[0] == "long":
		return printSelection(os.Stdout, args[1:], longMarks)
	}
	return errors.New("usage: testrun report FILE | guarded DIR [DIR...] | bulk DIR [DIR...] | long DIR [DIR...]")
}
