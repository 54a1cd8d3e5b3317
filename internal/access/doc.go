// Package access is the feature that gives people and machines access to a cluster. Its subpackages have the commands for certificates
// and tokens (accesscmd) and for saved servers (contextcmd), and the API for certificates (certificateapi).
package access
