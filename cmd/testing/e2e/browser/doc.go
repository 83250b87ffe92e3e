// Package browser tests the console in Chromium, against three secured servers of the binary
// ./muster. It is a module of its own, so that Muster does not depend on chromedp. Run it with
// "make test-browser". Try a new test with "MUSTER_REAL_TIME=1 go test -count 10 -delay 1s" here.
package browser
