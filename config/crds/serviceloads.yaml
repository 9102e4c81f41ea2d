# Load of the Service with the same namespace and name in this cluster. docs/capacity.md explains the effect.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceloads.signpost.dev
spec:
  group: signpost.dev
  scope: Namespaced
  names:
    kind: ServiceLoad
    listKind: ServiceLoadList
    plural: serviceloads
    singular: serviceload
    shortNames: [svcload]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - {name: Load, type: number, jsonPath: .spec.load, description: "Used fraction of the capacity, from 0 to 1"}
        - {name: Valid, type: integer, jsonPath: .spec.validForSeconds, description: "Seconds until the load expires"}
        - {name: Measured, type: date, jsonPath: .spec.measuredAt}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: Load of the Service with the same namespace and name.
          type: object
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              required: [load]
              properties:
                load:
                  description: Used fraction of the capacity. Above 0.7, a part of the answers lists other clusters first.
                  type: number
                  minimum: 0
                  maximum: 1
                validForSeconds:
                  description: >-
                    Seconds until the load expires, counted from the time at which Signpost receives it.
                    An expired load counts as no load, so publish the next one well before.
                  type: integer
                  format: int32
                  minimum: 5
                  maximum: 3600
                  default: 60
                measuredAt:
                  description: >-
                    Time of the measurement. A new time renews an unchanged load. Without it, writing the
                    same load again does not change the object, and the load expires.
                  type: string
                  format: date-time
