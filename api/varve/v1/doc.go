// Package varvev1 has the messages of the API. Package varvev1connect has its services, and package api a client.
//
// This reads the output of `varve status -o json`:
//
//	var status varvev1.StatusResponse
//	options := protojson.UnmarshalOptions{DiscardUnknown: true} // a later release adds fields
//	if err := options.Unmarshal([]byte(output), &status); err != nil {
//		fmt.Println(err)
//	}
package varvev1
