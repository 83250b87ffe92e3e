// Package render turns the answers of the API into tables, JSON and explanations. A Printer chooses
// between text and JSON. The other functions write text to a Buffer or return it. Text from users
// and programs passes through OneLine, so that it cannot break a table or a terminal.
//
// It calls no server and reads no flag. It imports none of cli, launch and node. The golden files
// of its output are in cli/testdata, since those tests run whole commands, too.
package render
