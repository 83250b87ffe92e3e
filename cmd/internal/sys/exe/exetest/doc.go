// Package exetest writes fake programs and libraries for the tests of exe and keeper.
package exetest
