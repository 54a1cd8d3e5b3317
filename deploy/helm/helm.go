// Package helm has the files that say which values varve's Helm chart accepts.
package helm

import "embed"

// Files has varve/values.schema.json and the folder varve/files.
//
//go:embed varve/values.schema.json varve/files
var Files embed.FS
