// Package saves writes state files on a schedule while a node leads, and deletes old ones.
package saves
