extension Schema {
    package static let web = Schema(name: "web", tables: EmbeddedText.web_tables_sql)

    package static let gateway = Schema(
        name: "gateway", tables: EmbeddedText.gateway_tables_sql, functions: [EmbeddedText.gateway_functions_sql])
}
