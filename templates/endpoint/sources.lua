-- --- Clients from outside the networks that HAProxy's configuration admits.

local REJECTIONS_A_MINUTE = 10 -- in the log: a port that is open to the internet gets many
local REMEDY = (os.getenv("HAOP_ADOPTED") or "") ~= "" and "haop up; docker compose up --detach" or "haop up"
local logged, logged_count, logged_minute = {}, 0, nil

-- `docker network connect` adds networks to a running container. The kernel prints the lowest byte first.
local function is_on_own_network(address)
    local a, b, c, d = address:match("^(%d+)%.(%d+)%.(%d+)%.(%d+)$")
    if not a or not {{ "true" if container else "false" }} or os.getenv("HAOP_ON_HOST") then return false end
    local number = tonumber(a) | tonumber(b) << 8 | tonumber(c) << 16 | tonumber(d) << 24
    for network, mask in (read("route", "/proc/net/") or ""):gmatch("\n%S+%s+(%x+)%s+00000000%s+%x+%s+%d+%s+%d+%s+%d+%s+(%x+)") do
        if tonumber(mask, 16) ~= 0 and number & tonumber(mask, 16) == tonumber(network, 16) then return true end
    end
    return false
end

local function log_rejection(address)
    local minute = os.time() // 60
    if minute ~= logged_minute then logged, logged_count, logged_minute = {}, 0, minute end
    if logged[address] or logged_count >= REJECTIONS_A_MINUTE then return end
    logged[address], logged_count = true, logged_count + 1
    log_line("WARNING", ("rejected a client from %s; to admit it, add its network to allow under [endpoint] in haop.toml, then: %s"):format(address, REMEDY))
end

-- After an error there is no sample, and the client is rejected.
core.register_fetches("is_admitted", function(txn)
    local address = txn.f:src()
    if is_on_own_network(address) then return true end
    log_rejection(address)
    return false
end)

