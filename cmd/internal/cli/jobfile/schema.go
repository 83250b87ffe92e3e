package jobfile

type schema = map[string]any

func definition(name string) schema { return schema{"$ref": "#/definitions/" + name} }

// Schema describes the keys of a job file. It uses draft 7, which the most editors support.
func Schema() schema {
	scalar := schema{"type": []string{"string", "number", "boolean"}}
	definitions := schema{
		"scalar": schema{"type": []string{"string", "number", "boolean", "null"}},
		"list":   schema{"type": []string{"string", "number", "boolean", "null", "array"}, "items": scalar},
		"pairs":  schema{"type": []string{"string", "null", "array", "object"}, "items": scalar, "additionalProperties": scalar},
		"conditions": schema{
			"type": []string{"string", "null", "array", "object"}, "items": scalar,
			"additionalProperties": schema{"enum": []string{"live", "completed"}},
		},
		"roles": schema{"type": []string{"object", "null"}, "additionalProperties": definition("role")},
		"role":  keysSchema(roleKeys(), "object", "null"),
	}
	top := keysSchema(topKeys(), "object")
	top["$schema"] = "http://json-schema.org/draft-07/schema#"
	top["title"] = "Muster job file"
	top["definitions"] = definitions
	top["patternProperties"] = schema{`^(x-|\$schema$)`: true}
	return top
}

// formDefinitions maps the form of a key to its entry among the definitions of Schema.
var formDefinitions = map[keyForm]string{
	formScalar: "scalar", formJoined: "list", formRepeated: "list", formCommand: "list", formPairs: "pairs",
	formConditions: "conditions", formRoles: "roles",
}

func keysSchema(keys jobKeys, types ...string) schema {
	properties := schema{}
	for name, key := range keys {
		// Draft 7 ignores a description beside a reference.
		properties[name] = schema{"description": key.usage, "allOf": []schema{definition(formDefinitions[key.form])}}
	}
	return schema{"type": types, "properties": properties, "additionalProperties": false}
}
