// Package console serves the pages of the console. They are ES modules that need no build, and they
// read all data through the API with the rights of their user. The directory browser tests them.
//
// It imports the standard library alone.
package console
