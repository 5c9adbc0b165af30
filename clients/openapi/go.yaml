# Configuration of openapi-generator for a Go client.
generatorName: go
additionalProperties:
  packageName: quorate
  withGoMod: false
  # Later releases add fields to responses.
  disallowAdditionalPropertiesIfNotPresent: false
globalProperties:
  apiTests: false

# The constructors of Node, Record, Token and User have these schemas' names.
modelNameMappings:
  NewNode: NodeToAdd
  NewRecord: RecordToAppend
  NewToken: TokenToCreate
  NewUser: UserToAdd

typeMappings:
  "null": interface{}
  # Revisions, times, counters and scores have 64 bits.
  integer: int64
  number: float64
