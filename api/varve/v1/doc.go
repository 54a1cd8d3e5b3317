// Package varvev1 has the messages of the API. Package varvev1connect has its services, and package api a client.
package varvev1
