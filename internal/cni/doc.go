// Package cni registers the CNI plugin as a feature. The plugin itself is in package plugin, which varve-cni links.
package cni
