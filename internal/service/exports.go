package service

import "github.com/varve-net/varve/internal/service/servicespec"

// The types of [servicespec] that other features use.
type (
	EndpointSlice = servicespec.EndpointSlice
	Manifests     = servicespec.Manifests
	Metadata      = servicespec.Metadata
	Service       = servicespec.Service
)

// The functions and values of [servicespec] that other features use.
var (
	FromKubernetes          = servicespec.FromKubernetes
	Parse                   = servicespec.Parse
	ParseObject             = servicespec.ParseObject
	ProtocolName            = servicespec.ProtocolName
	SliceFromKubernetes     = servicespec.SliceFromKubernetes
	ToKubernetes            = servicespec.ToKubernetes
	VIPConfigFromKubernetes = servicespec.VIPConfigFromKubernetes
	VIPConfigOpenAPI        = servicespec.VIPConfigOpenAPI
	VIPConfigWarnings       = servicespec.VIPConfigWarnings
)
