package setting

// Arguments of [Entry.Schema] that several features share.
const (
	IsTrue      = "enum: [true]"
	IsPositive  = "minimum: 1"
	IsPort      = "minimum: 1, maximum: 65535"
	IsPath      = "pattern: ^/"
	IsDuration  = `pattern: '^([0-9]+d|([0-9]+d)?([0-9]+(\.[0-9]+)?(us|ms|s|m|h))+)$'`
	IsSize      = `pattern: '^(-1|(0|[1-9][0-9]*)( ?B|(\.[0-9]+)? ?(k|[KMGT]i?)B?)?)?$'`
	IsTimer     = IsDuration + `, type: [string, "null"]`
	IsCount     = `type: [integer, string, "null"], minimum: 1, pattern: "^[1-9][0-9]*$"`
	IsTexts     = `additionalProperties: {type: [string, number, boolean, "null"]}`
	IsObjects   = "items: {type: object}"
	IsResources = "additionalProperties: false, properties: {requests: {}, limits: {}, claims: {}}"
)

// ExtraConfigSchema allows the flags that were added with [Entry.ExtraConfig].
func (l *List) ExtraConfigSchema() string {
	var properties string
	for _, s := range l.All() {
		if s.inExtraConfig {
			properties += s.Flag.Name + ": {" + s.Schema + "}, "
		}
	}
	return "additionalProperties: false, properties: {" + properties + "}"
}
