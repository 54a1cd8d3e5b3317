// Package status is the feature that reports a node's health. agentapi and statuscmd have the API and the command.
// internal/kit/probe sends traffic through the node's proxies and services, and reach to other nodes. The checks come from the
// parts of all features.
package status
