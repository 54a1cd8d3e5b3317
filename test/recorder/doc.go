// Package recorder tests `varve recorder` beside a real API server, whose objects are older than the recorder.
package recorder
