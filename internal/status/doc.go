// Package status reports a node's health, and probes other nodes. internal/kit/probe sends traffic through the node's proxies and
// services. The checks come from the components of all features.
package status
