// Package ui serves the pages of the console.
package ui

import "net/http"

// Handler serves the pages. There are none yet.
func Handler() http.Handler { return http.NotFoundHandler() }
