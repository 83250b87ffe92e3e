// Package progress reads the file in which a program reports its progress.
//
// The clean forms are "STEP", "STEP PHASE" and "PHASE". Programs also write what their libraries
// print, and append lines, so the package reads those forms, too. It does not guess between
// several numbers: a wrong one may stand still, and the program would be killed as hung.
//
// It is apart from package parse because agents use it, and they contain no state machine. It
// imports only the standard library.
package progress
