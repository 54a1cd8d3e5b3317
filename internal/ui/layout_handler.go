package ui

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
)

// ServeLayout answers a [LayoutGraph] in JSON with its [Layout]. Errors have the form of the API's errors.
func ServeLayout(w http.ResponseWriter, r *http.Request) {
	var g LayoutGraph
	var answer any
	err := json.NewDecoder(r.Body).Decode(&g)
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrInvalid, err)
	} else {
		answer, err = Arrange(r.Context(), g)
	}
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		status, code := http.StatusInternalServerError, "internal"
		if errors.Is(err, ErrInvalid) {
			status, code = http.StatusBadRequest, "invalid_argument"
		}
		w.WriteHeader(status)
		answer = map[string]string{"code": code, "message": err.Error()}
	}
	_ = json.NewEncoder(w).Encode(answer) // fails only if the browser has gone
}
