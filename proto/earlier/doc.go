// Package earlier recognizes and decodes what the earlier release, v0.1.0, stored. That release
// also calls its format 1, but many of its fields have other numbers. Protobuf would decode its
// records without an error and with the wrong meaning.
//
// The package only deals with the encoding. Package system/migrate adapts the content.
package earlier

// Release names the earlier release in messages.
const Release = "v0.1.0"
