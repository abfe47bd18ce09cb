# Active Record. tests/addons/drivers/programs.py says what a client does.
require "active_record"
require "erb"
require "yaml"

address = ENV.fetch("ADDRESS")
# A URL, or database.yml as Rails reads it.
address = YAML.safe_load(ERB.new(address).result).fetch("production") unless address.start_with?("postgresql://")
ActiveRecord::Base.establish_connection(address)

$stdout.sync = true
$stdin.each_line(chomp: true) do |token|
  # Each request takes a connection from the pool. The statement is prepared, like those of a model.
  node = ActiveRecord::Base.connection_pool.with_connection do |link|
    if link.prepared_statements
      link.exec_query("SELECT attempt($1)", "SQL", [[nil, token]], prepare: true).rows[0][0]
    else
      link.select_value("SELECT attempt(#{link.quote(token)})")
    end
  end
  puts "ok #{node}"
rescue ActiveRecord::ActiveRecordError, PG::Error => error
  puts "error #{error.message.inspect}"
end
