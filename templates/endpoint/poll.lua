-- A shortcut for logins. The nodes answer within half a millisecond, but a file cannot wake HAProxy, and its shortest timer
-- takes two. So one client at a time polls, while HAProxy goes on serving the others.

local POLL_SECONDS = 0.001
local POLL_TURNS = 100 -- for a client that has left, HAProxy does not yield, and its clock stands still
-- If the nodes are far away or no processor is free, polling only wastes time. Then clients use the timer for a while.
local POLL_MISSES, POLL_PAUSE_SECONDS = 3, 1

local polls_after, misses = 0, 0

local function have_answered(round)
    for _, node in ipairs(nodes) do
        if node.role ~= "gone" and node.answered <= round then return false end
    end
    return true
end

local function poll_answers(round)
    if now() < polls_after then return end
    polls_after = now() + POLL_SECONDS
    local deadline = polls_after
    read_nodes()
    ask_nodes()
    for _ = 1, POLL_TURNS do
        core.yield()
        read_nodes()
        if have_answered(round) then
            polls_after, misses = 0, 0
            return
        end
        if now() > deadline then break end
    end
    misses = misses + 1
    if misses == POLL_MISSES then polls_after, misses = now() + POLL_PAUSE_SECONDS, 0 end
end

