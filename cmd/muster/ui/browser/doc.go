// Package browser tests the console in Chromium, against three secured servers of the binary
// ./muster. It is a module of its own, so that Muster does not depend on chromedp. Run it with
// "make test-browser".
package browser
