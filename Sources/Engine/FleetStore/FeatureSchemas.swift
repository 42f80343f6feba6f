extension Schema {
    package static let web = Schema(name: "web", tables: EmbeddedText.web_tables_sql)

    package static let gateway = Schema(
        name: "gateway", tables: EmbeddedText.gateway_tables_sql, functions: [EmbeddedText.gateway_functions_sql])

    package static let memory = Schema(
        name: "memory", tables: EmbeddedText.memory_tables_sql, functions: [EmbeddedText.memory_functions_sql])

    package static let usability = Schema(
        name: "usability", namespace: "usability", tables: EmbeddedText.usability_tables_sql,
        functions: [EmbeddedText.usability_functions_sql])
}
