$schema: http://json-schema.org/draft-07/schema#
$ref: '#/definitions/Events'
definitions:
  Events:
    properties:
      OrderPlaced:
        type: object
        properties:
          id: {type: string, format: uuid}
          at: {type: string, format: date-time}
          mail: {type: string, pattern: '^[\w-+]+@\S+$'}
          state:
            oneOf:
              - {const: open, description: Not paid yet.}
              - {const: paid}
          note: {type: [string, "null"]}
          point: {type: array, items: [&number {type: number}, *number]}
          lines: {type: array, items: {$ref: '#/$defs/Line'}}
$defs:
  Line:
    type: object
    required: [sku]
    properties:
      price: {type: string, pattern: '(?<=\.\d\d)$'}
