// Testrun supports the targets of the Makefile that run tests.
//
//	testrun report FILE     prints the output of "go test -json" as plain "go test" does, then a
//	                        summary, and writes the skipped tests to FILE
//	testrun real DIR...     prints the arguments of "go test" that select the tests of real time
//	testrun guarded DIR...  prints those that select the tests that need a tool or a privilege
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
		return reportAndSummarize(args[1])
	case len(args) >= 2 && args[0] == "real":
		return printSelection(os.Stdout, args[1:], realTimeMarks)
	case len(args) >= 2 && args[0] == "guarded":
		return printSelection(os.Stdout, args[1:], guards)
	case len(args) >= 2 && args[0] == "long":
		return printSelection(os.Stdout, args[1:], longMarks)
	}
	return errors.New("usage: testrun report FILE | real DIR [DIR...] | guarded DIR [DIR...] | long DIR [DIR...]")
}

func reportAndSummarize(skipsFile string) error {
	skips, err := os.Create(skipsFile)
	if err != nil {
		return err
	}
	counted, err := report(os.Stdin, os.Stdout, skips)
	return errors.Join(err, skips.Close(), counted.summarize(os.Stdout, skipsFile))
}
